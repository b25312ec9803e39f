# -*- mode: ruby -*-
# Three Debian machines that make one mesh: `make build images && vagrant up`,
# with VirtualBox or libvirt. Then: vagrant ssh skein1 -c "sudo skein get nodes".
# The peers start with their machines.

# A joiner needs the first peer and its token: one machine after the other,
# also where the provider would start them at once.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

PEERS = Integer(ENV.fetch("SKEIN_PEERS", "3"))
SUBNET = ENV.fetch("SKEIN_SUBNET", "192.168.56")

def address(number)
  "#{SUBNET}.#{10 + number}"
end

# The program and the scripts are copied, not shared: a synced folder goes one
# way only with some providers and needs guest additions with others.
FILES = ["bin/skein", "provision/peer.sh", "provision/package/skein.service", *Dir.glob("build/images/*.tar", base: __dir__)].to_h do |path|
  [path, "/tmp/provision/" + path.sub(%r{\A(bin|provision/package|provision|build)/}, "")]
end.freeze

ENVIRONMENT = "SKEIN_BINARY=/tmp/provision/skein SKEIN_IMAGES=/tmp/provision/images".freeze

Vagrant.configure("2") do |config|
  config.vm.box = ENV.fetch("SKEIN_BOX", "debian/bookworm64")
  config.vm.synced_folder ".", "/vagrant", disabled: true

  config.vm.provider :virtualbox do |v|
    v.memory = 2048
    v.cpus = 2
  end
  config.vm.provider :libvirt do |v|
    v.memory = 2048
    v.cpus = 2
  end

  (1..PEERS).each do |number|
    name = "skein#{number}"
    config.vm.define name, primary: number == 1 do |node|
      node.vm.hostname = name
      node.vm.network :private_network, ip: address(number)
      node.vm.provision :shell, name: "directory", privileged: false, inline: "mkdir -p /tmp/provision/images"
      FILES.each do |from, to|
        node.vm.provision :file, source: from, destination: to
      end
      settings = "#{ENVIRONMENT} SKEIN_ADDRESS=#{address(number)}"
      if number == 1
        node.vm.provision :shell, name: "peer", inline: "#{settings} /tmp/provision/peer.sh up"
        next
      end
      # The token is made when it is needed, so it need not live long nor lie
      # in a file of the host.
      node.trigger.after :up, :provision do |trigger|
        trigger.name = "join"
        trigger.ruby do |env, machine|
          next if machine.communicate.test("test -e /var/lib/skein/peer.json", sudo: true) # it has joined
          first = env.machine(:skein1, machine.provider_name)
          token = +""
          first.communicate.sudo("/tmp/provision/peer.sh token") do |stream, data|
            token << data if stream == :stdout
          end
          # printf is the shell's own: the token is on no process's command line.
          join = "printf %s #{token.strip} | #{settings} /tmp/provision/peer.sh join #{address(1)}"
          machine.communicate.sudo(join) do |_, data|
            machine.ui.detail(data.chomp)
          end
        end
      end
    end
  end
end
