# -*- mode: ruby -*-
# Three virtual machines that form one Skein cluster, with libvirt or VirtualBox:
#
#   make build images && vagrant up
#   vagrant ssh skein1 -c "sudo skein get nodes"
#
# docs/provisioning.md lists the settings, and explains how to start from a release instead.

require_relative "provision/vagrant/box"
require_relative "provision/vagrant/provisioner"

# A machine joins through one that is already running, so they start one at a time.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

subnet = ENV.fetch("SKEIN_SUBNET", "192.168.56")
wanted = 1..Integer(ENV.fetch("SKEIN_PEERS", "3"))

# Machines that exist stay defined whatever SKEIN_PEERS says, so that `vagrant destroy` finds them all.
# They come first, because a new machine needs their quorum to join.
state = File.expand_path(ENV.fetch("VAGRANT_DOTFILE_PATH", ".vagrant"), __dir__)
existing = Dir.glob("machines/skein*/*/id", base: state).map { |path| path[/\d+/].to_i }.sort

Vagrant.configure("2") do |config|
  # Files are copied, because shared folders need NFS with one provider and guest additions with the other.
  config.vm.synced_folder ".", "/vagrant", disabled: true

  Skein::Box.configure(config.vm, Skein::Box.choose(nil, __dir__))
  %i[virtualbox libvirt].each do |name|
    config.vm.provider name do |provider, override|
      provider.memory = Integer(ENV.fetch("SKEIN_MEMORY", "2048"))
      provider.cpus = Integer(ENV.fetch("SKEIN_CPUS", "2"))
      Skein::Box.configure(override.vm, Skein::Box.choose(name, __dir__))
    end
  end

  config.trigger.before :up, name: "check" do |trigger|
    trigger.ruby { |_, machine| Skein::Provisioner.check(machine) }
  end
  config.vm.provision :skein

  (existing | wanted.to_a).each do |number|
    config.vm.define "skein#{number}", primary: number == 1 do |node|
      node.vm.hostname = "skein#{number}"
      node.vm.network :private_network, ip: "#{subnet}.#{10 + number}"
    end
  end
end
