---
# Restarts Kafka's nodes one at a time, with klamm's checks around each restart. klamm runs on the
# control node. docs/guides/ansible.md describes the variables.

- name: Check a new roll, or find where an earlier run has stopped
  hosts: kafka
  gather_facts: false
  any_errors_fatal: true
  vars: &klamm
    klamm_roll: >-
      {{ ['klamm', 'roll', '--yes', '--plan', klamm_plan, '--bootstrap-server', klamm_bootstrap_server]
      + klamm_flags | default([]) }}
  tasks:
    - name: Check that every node has enough replicas to stop
      ansible.builtin.command:
        argv: >-
          {{ klamm_roll + ['--dry-run', ansible_play_hosts | map('extract', hostvars, 'kafka_node_id')
          | join(',')] }}
      delegate_to: localhost
      become: false
      run_once: true
      check_mode: false
      changed_when: false
      failed_when: false
      when: klamm_plan is not exists
      register: klamm_dry_run

    # Ansible prints a failed command as one long line. Each command therefore leaves its failure to
    # the next task, which prints klamm's lines.
    - name: Stop if klamm refuses the roll
      ansible.builtin.debug:
        msg: "{{ klamm_dry_run.stderr_lines or klamm_dry_run.msg }}"
      run_once: true
      failed_when: true
      when: klamm_dry_run is not skipped and klamm_dry_run.rc != 0

    - name: Read the plan
      ansible.builtin.command:
        argv: [klamm, roll, --plan, "{{ klamm_plan }}", --status, --output, json]
      delegate_to: localhost
      become: false
      run_once: true
      check_mode: false
      changed_when: false
      failed_when: false
      when: klamm_plan is exists
      register: klamm_status

    - name: Stop if the plan is unreadable
      ansible.builtin.debug:
        msg: "{{ klamm_status.stderr_lines or klamm_status.msg }}"
      run_once: true
      failed_when: true
      when: klamm_status is not skipped and klamm_status.rc != 0

    - name: Put the failed and the unfinished nodes first
      vars:
        unfinished: >-
          {{ (klamm_status.stdout | from_json).nodes | selectattr('node', 'eq', kafka_node_id | int)
          | rejectattr('state', 'eq', 'finished') | list }}
      ansible.builtin.group_by:
        key: "{{ 'klamm_failed' if unfinished[0].failure else 'klamm_unfinished' }}"
      changed_when: false
      when:
        - klamm_status is not skipped
        - unfinished | length > 0

- name: Restart each node
  hosts: "{{ groups.klamm_failed | default([]) + groups.klamm_unfinished | default([]) + ['kafka'] }}"
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  vars: *klamm
  tasks:
    - name: Wait until the node can stop
      ansible.builtin.command:
        argv: "{{ klamm_roll + ['--before', kafka_node_id | string] }}"
      delegate_to: localhost
      become: false
      changed_when: true
      failed_when: false
      register: klamm_before

    # Ansible hides the output of a command that succeeds, including what klamm could not verify.
    - name: Show klamm's drain and warnings, and stop if it has failed
      ansible.builtin.debug:
        msg: "{{ klamm_before.stderr_lines or klamm_before.msg }}"
      failed_when: klamm_before.rc != 0
      when: not ansible_check_mode

    - name: Apply the change, and restart the node
      ansible.builtin.include_tasks: "{{ kafka_restart_tasks | default('restart.yml') }}"

    - name: Check the node, and return its leadership
      ansible.builtin.command:
        argv: "{{ klamm_roll + ['--after', kafka_node_id | string] }}"
      delegate_to: localhost
      become: false
      changed_when: true
      failed_when: false
      register: klamm_after

    - name: Show klamm's notes and warnings, and stop if it has failed
      ansible.builtin.debug:
        msg: "{{ klamm_after.stderr_lines or klamm_after.msg }}"
      failed_when: klamm_after.rc != 0
      when: not ansible_check_mode

# `--after` succeeds beside a replica with a gap, so that the other nodes can restart.
- name: Check that the roll has finished
  hosts: kafka
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Read the plan
      ansible.builtin.command:
        argv: [klamm, roll, --plan, "{{ klamm_plan }}", --status, --output, json]
      delegate_to: localhost
      become: false
      run_once: true
      changed_when: false
      when: not ansible_check_mode
      register: klamm_result

    - name: Stop if the roll is unfinished
      vars:
        result: "{{ klamm_result.stdout | from_json }}"
      ansible.builtin.debug:
        msg:
          - "the roll has not finished: its status is {{ result.status }}"
          - "brokers that await their restore: {{ result.drained | join(',') or 'none' }}"
          - "repair the cause in klamm's warnings above, and run 'klamm restore' with the plan file"
      run_once: true
      failed_when: true
      when:
        - not ansible_check_mode
        - result.status != 'finished'
