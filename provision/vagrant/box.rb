require_relative "files"

module Skein
  # Chooses the box. No default comes from Vagrant's registry, which is closing.
  module Box
    # What `make box` builds.
    BUILT = "build/debian.box".freeze

    # Boxes that distributions publish on their own servers, by provider and architecture.
    PUBLISHED = {
      [:virtualbox, "amd64"] => {
        name: "skein/ubuntu-22.04",
        url: "https://cloud-images.ubuntu.com/jammy/current/jammy-server-cloudimg-amd64-vagrant.box",
      },
      [:libvirt, "amd64"] => {
        name: "skein/rocky-9",
        url: "https://dl.rockylinux.org/pub/rocky/9/images/x86_64/Rocky-9-Vagrant-Libvirt.latest.x86_64.box",
      },
      [:libvirt, "arm64"] => {
        name: "skein/rocky-9",
        url: "https://dl.rockylinux.org/pub/rocky/9/images/aarch64/Rocky-9-Vagrant-Libvirt.latest.aarch64.box",
      },
    }.freeze

    # Stands in where there is no default, so that every command but `vagrant up` still works.
    NONE = { name: "skein/none" }.freeze

    # Returns the box's name, and its URL and checksum if they are known.
    def self.choose(provider, root, env: ENV, arch: Files.host_arch)
      url = env["SKEIN_BOX_URL"]
      name = env["SKEIN_BOX"] || (url && "skein/#{File.basename(url, ".box")}")
      return { name: name, url: url, sha256: env["SKEIN_BOX_SHA256"] } if name

      built = File.join(root, BUILT)
      return { name: "skein/debian-12", url: built } if provider == :libvirt && File.file?(built)

      PUBLISHED.fetch([provider, arch], NONE).merge(sha256: env["SKEIN_BOX_SHA256"])
    end

    def self.configure(vm, box)
      vm.box = box[:name]
      vm.box_url = box[:url] if box[:url]
      return unless box[:sha256]

      vm.box_download_checksum = box[:sha256]
      vm.box_download_checksum_type = "sha256"
    end
  end
end
