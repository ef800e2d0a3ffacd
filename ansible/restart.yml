---
# Add the tasks that install your change here. The old process must have ended after the last task.
# klamm has just checked the stop, so slow tasks such as downloads belong in an earlier play.

- name: Restart Kafka
  ansible.builtin.service:
    name: "{{ kafka_service | default('kafka') }}"
    state: restarted
  become: true
