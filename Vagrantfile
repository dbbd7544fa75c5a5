# Three machines with skein on them: "make package && vagrant up".
#
#   NODES=5 vagrant up            as many machines as you like, up to 9
#   vagrant provision             after "make package": takes the new build into use
#   SKEIN_CONFIG=.vagrant/skein.json bin/skein status
#
# It works with libvirt (plugin vagrant-libvirt) and VirtualBox. What it does to a
# machine is what docs/start/install.md does by hand.
#
# VM_BOX, VM_CPUS, VM_MEMORY (MB) and VM_SUBNET (three numbers) change the rest; with
# VM_API_PORT the API of the first machine is on that port of this machine, too.

require "fileutils"
require "shellwords"

subnet = ENV.fetch("VM_SUBNET", "192.168.56")
address = ->(i) { "#{subnet}.#{10 + i}" }

# Machines that are there stay known, whatever NODES says this time, so that
# "vagrant destroy" finds all of them.
made = Dir[File.join(ENV.fetch("VAGRANT_DOTFILE_PATH", File.expand_path(".vagrant", __dir__)), "machines/n[1-9]/*/id")]
nodes = Integer(ENV.fetch("NODES", "3"))
abort "NODES must be between 1 and 9" unless nodes.between?(1, 9)
nodes = [nodes, *made.map { |id| id[%r{/machines/n(\d)/}, 1].to_i }].max

# The first machine is there before the others join it, with every provider.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

# What "make package" left for machines like this one.
arch = { "x86_64" => "amd64", "aarch64" => "arm64", "arm64" => "arm64" }[RbConfig::CONFIG["host_cpu"]]
package = Dir[File.expand_path("bin/package/skein_*_#{arch}.deb", __dir__)].first

# Run as often as you like: who is in the cluster takes the new build into use, and no
# container ends. All know of all, so whoever gets a new disk finds the cluster.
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

# An error of Vagrant's own kind is shown without a trace.
stop = ->(text) { raise Class.new(Vagrant::Errors::VagrantError) { error_message(text) } }

# run returns what a command of root's prints, nil where it fails.
run = lambda do |machine, command|
  out = +""
  code = machine.communicate.sudo(command, error_check: false) { |kind, data| out << data if kind == :stdout }
  code.zero? ? out.strip : nil
end

# The token goes from a machine of the cluster to another through this one, and is in
# no file of it. It lasts an hour and lets one machine in. Where a machine of this name
# was in the cluster before, that one is gone; if it led, another does in a moment.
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
  stop.call("no machine that runs can let #{machine.name} into the cluster: " +
            (off.any? ? "#{off.map(&:name).join(", ")} may, and is off" : "it has no leader; if its voters are gone for good, \"vagrant destroy -f && vagrant up\" begins a new one"))
end

# Who is given a token joins, the first machine too.
start = lambda do |env, machine|
  unless machine.communicate.test(IN_CLUSTER, sudo: true)
    token = token_for.call(env, machine)
    machine.communicate.sudo("umask 077; printf %s #{token.shellescape} > /etc/skein/join.token; sed -i /^SKEIN_INIT=/d /etc/default/skein") if token
  end
  said = +""
  code = machine.communicate.sudo("systemctl start skein", error_check: false) { |_, data| said << data }
  machine.communicate.sudo("rm -f /etc/skein/join.token")
  next if code.zero?

  stop.call("skein does not start on #{machine.name}: #{said}\n#{run.call(machine, "journalctl --unit skein --lines 8 --output cat --no-pager")}")
end

# The context for the command line on this machine, in a file beside the machines. Any
# machine will do: one is written by the first that is up.
context = lambda do |_env, machine|
  config = File.expand_path(".vagrant/skein.json", __dir__)
  next if File.exist?(config)

  server = "https://#{address.call(machine.name.to_s.delete("n").to_i)}:7373"
  token = run.call(machine, "skein token create --quiet --role admin --description vagrant")
  next unless token # it has no vote, and may only look

  said = IO.popen({ "SKEIN_CONFIG" => config }, [File.expand_path("bin/skein", __dir__), "ctx", "add", "vagrant", "--server", server, "--token", token],
                  err: [:child, :out], &:read)
  if $?.success?
    machine.ui.success("SKEIN_CONFIG=.vagrant/skein.json bin/skein status   asks this cluster")
  else
    machine.ui.warn("no context for the command line was written: #{said.strip}")
  end
rescue SystemCallError => e
  machine.ui.warn("bin/skein does not run here (#{e.message}): build it for this machine with \"go build -o bin/skein ./cli/skein\", then vagrant provision")
end

# A context that led to a machine that is gone is made anew by the next "up" or "provision".
forget = lambda do |_env, machine|
  config = File.expand_path(".vagrant/skein.json", __dir__)
  server = "#{address.call(machine.name.to_s.delete("n").to_i)}:7373"
  FileUtils.rm_f(config) if File.exist?(config) && File.read(config).include?(server)
end

Vagrant.configure("2") do |config|
  config.vm.box = ENV.fetch("VM_BOX", "debian/bookworm64")
  config.vm.synced_folder ".", "/vagrant", disabled: true
  # A machine that goes down has its Pods moved first, for up to a minute.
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
        node.vm.provision "package", type: "shell", inline: "echo 'there is no package to install: run \"make package\" first' >&2; exit 1"
      end

      node.trigger.after %i[up provision reload] do |t|
        t.name = "start skein"
        t.ruby do |env, machine|
          start.call(env, machine)
          context.call(env, machine)
        end
      end
      node.trigger.after :destroy do |t|
        t.name = "forget the context"
        t.ruby(&forget)
      end
    end
  end
end
