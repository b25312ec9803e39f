require "rbconfig"

module Skein
  # Finds the files that a guest gets. It knows nothing of Vagrant.
  class Files
    # By what `uname -m` and Ruby call them.
    ARCHES = { "x86_64" => "amd64", "x64" => "amd64", "aarch64" => "arm64" }.freeze
    # By the field e_machine of an ELF header.
    ELF_ARCHES = { 62 => "amd64", 183 => "arm64" }.freeze

    def self.arch(name)
      ARCHES.fetch(name, name)
    end

    def self.host_arch
      arch(RbConfig::CONFIG["host_cpu"])
    end

    def initialize(root, env: ENV)
      @root = root
      @env = env
    end

    # Returns the paths where a binary is looked for, best first.
    def candidates
      release = @env["SKEIN_RELEASE"]
      return [expand("bin/skein"), *released(expand("build/release"))] unless release

      File.directory?(expand(release)) ? released(expand(release)) : [expand(release)]
    end

    # Returns a Linux binary for the architecture, or for any if none is given. The header decides, not the name.
    def binary(arch = nil)
      candidates.find do |path|
        found = elf_arch(path)
        found && (arch.nil? || found == arch)
      end
    end

    # Returns the image archives to import. Those of `make images` only run on the host's architecture.
    def images(arch)
      dir = @env["SKEIN_IMAGES"] || (arch == Files.host_arch && "build/images")
      return [] unless dir

      Dir.glob("*.tar", base: expand(dir)).sort.map { |name| File.join(expand(dir), name) }
    end

    private

    def expand(path)
      File.expand_path(path, @root)
    end

    def released(dir)
      ELF_ARCHES.values.map { |arch| File.join(dir, "skein-#{arch}") }
    end

    def elf_arch(path)
      header = File.file?(path) && File.binread(path, 20)
      ELF_ARCHES[header.unpack1("@18v")] if header && header.size == 20 && header.start_with?("\x7FELF".b)
    end
  end
end
