# Ansible's collection kubernetes.core. Its modules pass tty=False themselves; with a terminal,
# k8s_cp reports success and damages the file.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: '{{ ansible_playbook_python }}'
    home: "{{ lookup('env', 'HOME') }}"
    space: "{{ lookup('env', 'NAMESPACE') }}"
  tasks:
    - name: Apply an object twice
      kubernetes.core.k8s:
        namespace: '{{ space }}'
        apply: true
        definition: { apiVersion: v1, kind: ConfigMap, metadata: { name: settings }, data: { colour: green } }
      loop: [first, second]
      register: applied
    - name: Only the first time is a change
      ansible.builtin.assert:
        that:
          - applied.results | map(attribute='changed') | list == [true, false]
          - applied.results[1].result.data.colour == 'green'

    - name: Run a command
      kubernetes.core.k8s_exec:
        namespace: '{{ space }}'
        pod: web
        command: sh -c 'tty; echo err >&2; exit 3'
      register: ran
      failed_when: ran.rc != 3 or ran.stdout != "not a tty\n" or ran.stderr != "err\n"

    - name: Read the log
      kubernetes.core.k8s_log:
        namespace: '{{ space }}'
        name: web
      register: logged
      failed_when: logged.log != "first line\nsecond line\n"

    - name: Make a binary file
      ansible.builtin.shell: head -c 2000000 /dev/urandom >sent && sha256sum sent
      args: { chdir: '{{ home }}' }
      register: sent
    - name: Copy it to the pod
      kubernetes.core.k8s_cp:
        namespace: '{{ space }}'
        pod: web
        local_path: '{{ home }}/sent'
        remote_path: /tmp/copy
    # k8s_cp does not wait for tar to end.
    - name: It arrives with the same checksum
      kubernetes.core.k8s_exec:
        namespace: '{{ space }}'
        pod: web
        command: sha256sum /tmp/copy
      register: arrived
      until: arrived.stdout[:64] == sent.stdout[:64]
      retries: 5
      delay: 1
    - name: Copy it back
      kubernetes.core.k8s_cp:
        namespace: '{{ space }}'
        pod: web
        state: from_pod
        remote_path: /tmp/copy
        local_path: '{{ home }}/returned'
    - name: It returns with the same checksum
      ansible.builtin.stat:
        path: '{{ home }}/returned'
        checksum_algorithm: sha256
      register: returned
      failed_when: returned.stat.checksum != sent.stdout[:64]
