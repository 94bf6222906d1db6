- name: Set up an application
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    login: &login
      login_host: 127.0.0.1
      login_port: "{{ http_port }}"
      login_user: "{{ admin }}"
      login_password: "{{ admin_password }}"
  tasks:
    - name: Create the virtual host
      community.rabbitmq.rabbitmq_vhost:
        <<: *login
        name: shop
    - name: Create the user and its permissions
      community.rabbitmq.rabbitmq_user:
        <<: *login
        user: app
        password: "{{ password }}"
        tags: monitoring
        permissions:
          - vhost: shop
            configure_priv: "{{ pattern }}"
            read_priv: "{{ pattern }}"
            write_priv: .*
        state: "{{ state }}"
