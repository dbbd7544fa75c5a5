# Creates a three-node skein cluster in virtual machines: "make package && vagrant up".
#
#   NODES=5 vagrant up            create up to 9 nodes
#   vagrant provision             upgrade the nodes after "make package"
#   SKEIN_CONFIG=.vagrant/skein.json bin/skein status
#
# It supports libvirt (with the vagrant-libvirt plugin) and VirtualBox, and automates the steps
# in docs/start/install.md.
#
# VM_BOX, VM_CPUS, VM_MEMORY (MB) and VM_SUBNET (three octets) configure the VMs. VM_API_PORT
# forwards a port on the host to the API of the first node.

require "fileutils"
require "shellwords"

subnet = ENV.fetch("VM_SUBNET", "192.168.56")
address = ->(i) { "#{subnet}.#{10 + i}" }

# Include existing VMs regardless of NODES, so that "vagrant destroy" finds all of them.
existing = Dir[File.join(ENV.fetch("VAGRANT_DOTFILE_PATH", File.expand_path(".vagrant", __dir__)), "machines/n[1-9]/*/id")]
nodes = Integer(ENV.fetch("NODES", "3"))
abort "NODES must be between 1 and 9" unless nodes.between?(1, 9)
nodes = [nodes, *existing.map { |id| id[%r{/machines/n(\d)/}, 1].to_i }].max

# Start the VMs in order, so that the first node is up before the others join it.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

# The package that "make package" built for the host's architecture.
arch = { "x86_64" => "amd64", "aarch64" => "arm64", "arm64" => "arm64" }[RbConfig::CONFIG["host_cpu"]]
package = Dir[File.expand_path("bin/package/skein_*_#{arch}.deb", __dir__)].first

# This script is idempotent. On a cluster member, it upgrades the agent without stopping
# containers. Every node lists all others, so a node with a new disk finds the cluster.
install = <<~'SH'
  set -eu
  { echo "SKEIN_NAME=$1"; echo "SKEIN_ADVERTISE=$2"; echo "SKEIN_JOIN=$3"
    echo "SKEIN_TOKEN_FILE=/etc/skein/join.token"; echo "SKEIN_DEMO_IMAGES=true"
    if [ "$1" = n1 ]; then echo "SKEIN_INIT=true"; fi
  } > /etc/default/skein
  dpkg -i /tmp/skein.deb
  rm -f /tmp/skein.deb
  systemctl enable --quiet skein
SH

IN_CLUSTER = "test -e /var/lib/skein/identity/identity.json".freeze

# Vagrant prints its own error class without a stack trace.
stop = ->(text) { raise Class.new(Vagrant::Errors::VagrantError) { error_message(text) } }

# run runs a command as root and returns its output, or nil if it fails.
run = lambda do |machine, command|
  out = +""
  code = machine.communicate.sudo(command, error_check: false) { |kind, data| out << data if kind == :stdout }
  code.zero? ? out.strip : nil
end

# token_for requests a single-use join token, valid for an hour, from a cluster member. The token
# is never written to the host's disk. Any earlier node of the same name is removed first. That
# node may have been the leader, so the request is retried until a new leader is elected.
token_for = lambda do |env, machine|
  others = env.active_machines.reject { |name, _| name == machine.name }.map { |name, provider| env.machine(name, provider) }
  off = others.reject { |other| other.state.id == :running }
  inside = (others - off).select { |other| other.communicate.test(IN_CLUSTER, sudo: true) }
  return nil if machine.name == :n1 && off.empty? && inside.empty?

  inside.cycle(5) do |other|
    run.call(other, "skein node rm --force #{machine.name}")
    token = run.call(other, "! skein get node #{machine.name} && skein token create --quiet --ttl 1h --uses 1")
    return token if token&.match?(/\A\S+\z/)

    sleep 2
  end
  stop.call("no running node can issue a join token for #{machine.name}: " +
            (off.any? ? "start #{off.map(&:name).join(", ")} and try again" : "the cluster has no leader; if its voters are permanently lost, create a new cluster with \"vagrant destroy -f && vagrant up\""))
end

# start starts the agent. If a cluster already exists, even the first node joins it.
start = lambda do |env, machine|
  unless machine.communicate.test(IN_CLUSTER, sudo: true)
    token = token_for.call(env, machine)
    machine.communicate.sudo("umask 077; printf %s #{token.shellescape} > /etc/skein/join.token; sed -i /^SKEIN_INIT=/d /etc/default/skein") if token
  end
  output = +""
  code = machine.communicate.sudo("systemctl start skein", error_check: false) { |_, data| output << data }
  machine.communicate.sudo("rm -f /etc/skein/join.token")
  next if code.zero?

  stop.call("skein failed to start on #{machine.name}: #{output}\n#{run.call(machine, "journalctl --unit skein --lines 8 --output cat --no-pager")}")
end

# context writes a CLI context for the host, pointing to the first node that is up.
context = lambda do |_env, machine|
  config = File.expand_path(".vagrant/skein.json", __dir__)
  next if File.exist?(config)

  server = "https://#{address.call(machine.name.to_s.delete("n").to_i)}:7373"
  token = run.call(machine, "skein token create --quiet --role admin --description vagrant")
  next unless token # the local socket of a non-voter is read-only

  output = IO.popen({ "SKEIN_CONFIG" => config }, [File.expand_path("bin/skein", __dir__), "ctx", "add", "vagrant", "--server", server, "--token", token],
                  err: [:child, :out], &:read)
  if $?.success?
    machine.ui.success("To use this cluster, run: SKEIN_CONFIG=.vagrant/skein.json bin/skein status")
  else
    machine.ui.warn("cannot write the CLI context: #{output.strip}")
  end
rescue SystemCallError => e
  machine.ui.warn("cannot run bin/skein (#{e.message}): build it for this host with \"go build -o bin/skein ./cli/skein\", then run vagrant provision")
end

# forget deletes a context that points to a destroyed VM. The next "up" or "provision" recreates it.
forget = lambda do |_env, machine|
  config = File.expand_path(".vagrant/skein.json", __dir__)
  server = "#{address.call(machine.name.to_s.delete("n").to_i)}:7373"
  FileUtils.rm_f(config) if File.exist?(config) && File.read(config).include?(server)
end

Vagrant.configure("2") do |config|
  config.vm.box = ENV.fetch("VM_BOX", "debian/bookworm64")
  config.vm.synced_folder ".", "/vagrant", disabled: true
  # On shutdown, a node first moves its Pods, which can take up to a minute.
  config.vm.graceful_halt_timeout = 150

  %i[libvirt virtualbox].each do |kind|
    config.vm.provider kind do |p|
      p.cpus = Integer(ENV.fetch("VM_CPUS", "2"))
      p.memory = Integer(ENV.fetch("VM_MEMORY", "1024"))
    end
  end

  (1..nodes).each do |i|
    config.vm.define "n#{i}", primary: i == 1 do |node|
      node.vm.hostname = "n#{i}"
      node.vm.network "private_network", ip: address[i]
      if i == 1 && ENV["VM_API_PORT"]
        node.vm.network "forwarded_port", guest: 7373, host: Integer(ENV["VM_API_PORT"]), host_ip: "127.0.0.1"
      end

      if package
        others = (1..nodes).reject { |other| other == i }.map { |other| "#{address[other]}:7373" }
        node.vm.provision "package", type: "file", source: package, destination: "/tmp/skein.deb"
        node.vm.provision "install", type: "shell", inline: install, args: ["n#{i}", address[i], others.join(",")]
      else
        node.vm.provision "package", type: "shell", inline: "echo 'no package found: run \"make package\" first' >&2; exit 1"
      end

      node.trigger.after %i[up provision reload] do |t|
        t.name = "start skein"
        t.ruby do |env, machine|
          start.call(env, machine)
          context.call(env, machine)
        end
      end
      node.trigger.after :destroy do |t|
        t.name = "delete the CLI context"
        t.ruby(&forget)
      end
    end
  end
end
