require "shellwords"
require_relative "box"
require_relative "files"

module Skein
  # Vagrant prints its message without a backtrace.
  class Error < Vagrant::Errors::VagrantError
    def initialize(message)
      @text = message
      super()
    end

    def error_message
      @text
    end
  end

  # Makes a machine a peer with provision/peer.sh. The first one creates the cluster, and each later one
  # joins through any peer that is running, so no machine is special.
  #
  # Vagrant's own file provisioner cannot do this: it needs its files for every command, `vagrant destroy`
  # included, and must name them before the guest's architecture is known.
  class Provisioner < Vagrant.plugin("2", :provisioner)
    SKEIN = "/usr/local/bin/skein".freeze
    UPLOADS = "/var/tmp/skein-provision".freeze
    # In seconds. A cluster that has just booted needs a while to elect a leader.
    QUORUM_TIMEOUT = 600

    # Fails before a machine is created if it could not be provisioned.
    def self.check(machine)
      return unless machine.state.id == :not_created

      if machine.config.vm.box == Box::NONE[:name]
        raise Error, "There is no default box for #{machine.provider_name} on #{Files.host_arch}. " \
                     "Set SKEIN_BOX or SKEIN_BOX_URL; see docs/provisioning.md."
      end
      find_binary(Files.new(machine.env.root_path), nil)
    end

    def self.find_binary(files, arch)
      files.binary(arch) or raise Error, <<~TEXT
        There is no Skein binary for #{["Linux", arch].compact.join(" on ")} among these files:

          #{files.candidates.join("\n  ")}

        Run `make build images` on Linux, or set SKEIN_RELEASE to a release's
        skein-#{arch || "ARCH"} or to the directory that holds it.
      TEXT
    end

    def provision
      sponsor = find_sponsor unless peer?(@machine)
      script = upload
      if sponsor
        join(sponsor, script)
      else
        run(@machine, "#{script} up") # On a peer this only updates the binary and the images.
      end
      # On Red Hat's family, sudo does not look in /usr/local/bin.
      run(@machine, "sudo sh -c 'command -v skein' >/dev/null || ln -s #{SKEIN} /usr/sbin/skein; rm -r #{UPLOADS}")
    end

    private

    # A machine that has left its cluster, or was removed, keeps its peer.json.
    def peer?(machine)
      machine.communicate.test("test -e /var/lib/skein/peer.json -a ! -e /var/lib/skein/gone.json", sudo: true)
    end

    # Returns a peer to join through, or nil if there is certainly no cluster yet.
    def find_sponsor
      env = @machine.env
      others = env.active_machines.filter_map do |name, provider|
        env.machine(name, provider) if name != @machine.name && env.machine_names.include?(name)
      end
      running, stopped = others.reject { |m| m.state.id == :not_created }.partition { |m| m.state.id == :running }
      sponsor = running.sort_by(&:name).find { |m| peer?(m) }
      return sponsor if sponsor || stopped.empty?

      raise Error, "No peer is running for #{@machine.name} to join. " \
                   "Run `vagrant up #{stopped.map(&:name).sort.join(" ")}`, then `vagrant provision #{@machine.name}`."
    end

    # Copies the files to the guest, and returns the command that runs peer.sh with them.
    def upload
      root = @machine.env.root_path
      files = Files.new(root)
      arch = Files.arch(capture(@machine, "uname -m"))
      binary = Provisioner.find_binary(files, arch)
      images = files.images(arch)
      @machine.ui.detail("Copying #{binary} (#{arch}) and #{images.size} images")
      @machine.communicate.sudo("rm -rf #{UPLOADS}")
      @machine.communicate.execute("mkdir -m 0700 #{UPLOADS} #{UPLOADS}/images")
      @machine.communicate.upload(binary, "#{UPLOADS}/skein")
      images.each { |path| @machine.communicate.upload(path, "#{UPLOADS}/images/#{File.basename(path)}") }
      %w[provision/peer.sh provision/package/skein.service].each do |path|
        @machine.communicate.upload(root.join(path).to_s, "#{UPLOADS}/#{File.basename(path)}")
      end
      # A checkout on Windows has no execute bits, and may have CRLF line endings.
      @machine.communicate.execute("sed -i 's/\\r$//' #{UPLOADS}/peer.sh #{UPLOADS}/skein.service")
      "SKEIN_BINARY=#{UPLOADS}/skein SKEIN_IMAGES=#{"#{UPLOADS}/images" if images.any?} " \
        "SKEIN_ADDRESS=#{address(@machine)} bash #{UPLOADS}/peer.sh"
    end

    def join(sponsor, script)
      @machine.ui.detail("Joining through #{sponsor.name}")
      # If the cluster knows this name, it is that of a machine that was destroyed.
      known = ask_cluster(sponsor, "get peer #{@machine.name} --ignore-not-found -o name")
      unless known.empty?
        @machine.ui.detail("Removing the earlier #{@machine.name} from the cluster")
        ask_cluster(sponsor, "remove #{@machine.name}")
      end
      token = ask_cluster(sponsor, "token create --quiet --ttl 1h")
      Vagrant::Util::CredentialScrubber.sensitive(token)
      # printf is built into the shell, so the token appears on no command line.
      run(@machine, "printf %s #{token.shellescape} | #{script} join #{address(sponsor)}")
    end

    # Runs skein on a peer until it succeeds, and returns its output.
    def ask_cluster(peer, arguments)
      deadline = Time.now + QUORUM_TIMEOUT
      begin
        capture(peer, "#{SKEIN} #{arguments}")
      rescue Error => e
        raise if Time.now > deadline

        @machine.ui.detail("#{e.message}\nTrying again in 10 seconds")
        sleep 10
        retry
      end
    end

    def address(machine)
      machine.config.vm.networks.find { |type, _| type == :private_network }.last[:ip]
    end

    def capture(machine, command)
      output = { stdout: +"", stderr: +"" }
      status = machine.communicate.sudo(command, error_check: false) { |stream, data| output[stream] << data }
      raise Error, "`#{command}` failed on #{machine.name}: #{output[:stderr].strip}" unless status.zero?

      output[:stdout].strip
    end

    def run(machine, command)
      status = machine.communicate.sudo(command, error_check: false) do |_, data|
        machine.ui.detail(data.chomp) unless data.strip.empty?
      end
      raise Error, "Provisioning failed. Fix the error above, then run `vagrant provision #{machine.name}`." unless status.zero?
    end
  end

  # Makes `config.vm.provision :skein` known to Vagrant.
  class Plugin < Vagrant.plugin("2")
    name "skein"
    provisioner(:skein) { Provisioner }
  end
end
