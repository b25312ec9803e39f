# Installs a release of Skein on the hosts of the group "skein", and makes them one cluster:
#
#   ansible-playbook -i inventory.ini -e skein_release=$PWD/build/release provision/ansible/skein.yaml
#
# It can be run again: new hosts join, and peers are changed only if the release is another one.
# docs/provisioning.md lists the variables.
- name: Make each host a peer
  hosts: skein
  become: true
  gather_facts: false
  # One host at a time, so that the cluster keeps its quorum. A failure stops the play.
  serial: 1
  vars:
    skein_arch: "{{ {'x86_64': 'amd64', 'aarch64': 'arm64'}[skein_host.arch] }}"
    skein_host: "{{ skein_look.stdout | from_json }}"
    skein_options: "{{ ['--detach'] + (['--address', skein_address] if skein_address is defined else []) + skein_flags | default([]) }}"
    # A machine that has left its cluster, or was removed, keeps its peer.json.
    skein_is_peer: test -e /var/lib/skein/peer.json -a ! -e /var/lib/skein/gone.json

  tasks:
    - name: Look at the host
      ansible.builtin.shell: |
        package=tar.gz installed= peer=false
        if [ -e /usr/local/bin/skein ]; then :; elif [ -e /etc/debian_version ]; then package=deb; elif command -v rpm >/dev/null; then package=rpm; fi
        binary=/usr/bin/skein
        [ $package != tar.gz ] || binary=/usr/local/bin/skein
        [ ! -e $binary ] || installed=$(sha256sum $binary | cut -c1-64)
        if {{ skein_is_peer }}; then peer=true; fi
        printf '{"arch": "%s", "package": "%s", "binary": "%s", "installed": "%s", "peer": %s}' $(uname -m) $package $binary "$installed" $peer
      register: skein_look
      changed_when: false
      check_mode: false

    - name: Install the release
      when: skein_host.installed ~ '  skein-' ~ skein_arch not in lookup('ansible.builtin.file', skein_release ~ '/SHA256SUMS').splitlines()
      block:
        - name: Copy the release's files
          ansible.builtin.copy:
            src: "{{ skein_release }}/{{ item }}"
            dest: /var/cache/skein-release/
            mode: "0600"
            directory_mode: "0700"
          loop: [install.sh, "skein-{{ skein_arch }}.{{ skein_host.package }}"]

        - name: Run install.sh
          ansible.builtin.shell: |
            set -e
            sh /var/cache/skein-release/install.sh {{ '--plain' if skein_host.package == 'tar.gz' else '' }}
            rm -r /var/cache/skein-release
          changed_when: true

        - name: Wait until the cluster is healthy with the restarted peer
          ansible.builtin.command: "{{ skein_host.binary }} status"
          when: skein_host.peer
          register: skein_status
          until: skein_status.rc == 0
          retries: 60
          delay: 5
          changed_when: false

    - name: Create or join the cluster
      when: not skein_host.peer and not ansible_check_mode
      vars:
        skein_peers: "{{ skein_others.results | selectattr('rc', 'defined') | selectattr('rc', 'eq', 0) | map(attribute='item') | list }}"
        skein_unreachable: "{{ skein_others.results | rejectattr('rc', 'defined') | map(attribute='item') | list }}"
        skein_sponsor: "{{ hostvars[skein_peers[0]] }}"
      block:
        # The whole group is asked, also with --limit, so that no second cluster is created.
        - name: Look for peers among the other hosts
          ansible.builtin.command: "{{ skein_is_peer }}"
          loop: "{{ groups['skein'] | reject('eq', inventory_hostname) | list }}"
          delegate_to: "{{ item }}"
          ignore_unreachable: true
          register: skein_others
          changed_when: false
          failed_when: skein_others.rc | default(0) > 1 or skein_others.module_stderr is defined

        - name: Refuse to create a cluster while there may be one
          ansible.builtin.fail:
            msg: No peer was found, but {{ skein_unreachable | join(', ') }} did not answer. Start that host, or remove it from the inventory.
          when: not skein_peers and skein_unreachable

        - name: Create the cluster
          ansible.builtin.command:
            argv: "{{ [skein_host.binary, 'up'] + skein_options }}"
          when: not skein_peers
          changed_when: true

        - name: Create a token
          ansible.builtin.shell: PATH=$PATH:/usr/local/bin skein token create --quiet --ttl 1h {{ '--worker' if skein_worker | default(false) | bool else '' }}
          delegate_to: "{{ skein_peers[0] | default(inventory_hostname) }}"
          when: skein_peers
          register: skein_token
          changed_when: true
          no_log: true

        - name: Join the cluster
          ansible.builtin.command:
            argv: >-
              {{ [skein_host.binary, 'join', skein_sponsor.skein_address | default(skein_sponsor.ansible_host) | default(skein_peers[0]),
                  '--token-file', '-'] + skein_options }}
            stdin: "{{ skein_token.stdout }}"
          when: skein_peers
          register: skein_join
          changed_when: true
          failed_when: false
          no_log: true

        # no_log hides the token, but also the reason for a failure.
        - name: Report a failed join
          ansible.builtin.fail:
            msg: "{{ skein_join.stderr }}"
          when: skein_peers and skein_join.rc != 0
