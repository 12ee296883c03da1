# Gives hosts.py the addresses of the user's inventory, with their templates evaluated. It connects to no host.
- hosts: all
  gather_facts: false
  strategy: linear
  tags: [always]
  tasks:
    - ansible.builtin.debug:
        msg:
          sources: "{{ ansible_inventory_sources }}"
          groups: "{{ groups | list }}"
          position: "{{ groups.all.index(inventory_hostname) }}"
          address: "{{ ansible_ssh_host | default(ansible_host) | default(inventory_hostname) }}"
          port: "{{ ansible_ssh_port | default(ansible_port) | default(22, true) }}"
          has_connection: "{{ hostvars[inventory_hostname].ansible_connection is defined }}"
      no_log: false
