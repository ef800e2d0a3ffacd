---
# Add the tasks that install your change here. The old process must have ended after the last task.

- name: Restart Kafka
  ansible.builtin.service:
    name: "{{ kafka_service | default('kafka') }}"
    state: restarted
  become: true
