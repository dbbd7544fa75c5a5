# Creates a three-node skein cluster in virtual machines: "make package && vagrant up".
#
#   NODES=5 vagrant up            create up to 9 nodes
#   vagrant provision             upgrade the nodes after "make package"
#   SKEIN_CONFIG=.vagrant/skein.json bin/skein status
#
# It supports libvirt (with the vagrant-libvirt plugin) and VirtualBox. "skein cluster up" installs
# the package from bin/package.
#
# VM_BOX, VM_CPUS, VM_MEMORY (MB) and VM_SUBNET (three octets) configure the VMs. VM_API_PORT
# forwards a port on the host to the API of the first node.

require "fileutils"

subnet = ENV.fetch("VM_SUBNET", "192.168.56")
address = ->(i) { "#{subnet}.#{10 + i}" }
state = File.expand_path(ENV.fetch("VAGRANT_DOTFILE_PATH", ".vagrant"), __dir__)

# Include existing VMs regardless of NODES, so that "vagrant destroy" finds all of them.
existing = Dir[File.join(state, "machines/n[1-9]/*/id")]
nodes = Integer(ENV.fetch("NODES", "3"))
abort "NODES must be between 1 and 9" unless nodes.between?(1, 9)
nodes = [nodes, *existing.map { |id| id[%r{/machines/n(\d)/}, 1].to_i }].max

config_file = File.join(state, "skein.json")
environment = { "SKEIN_CONFIG" => config_file, "KUBECONFIG" => File.join(state, "kubeconfig") }

# Start the VMs in order, so that the trigger of the last one finds the others up.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

# Vagrant prints its own error class without a stack trace.
stop = ->(text) { raise Class.new(Vagrant::Errors::VagrantError) { error_message(text) } }

# ssh_config returns a machine's entry for OpenSSH. Like Vagrant, it does not check the host key,
# which changes whenever the VM is created.
ssh_config = lambda do |machine|
  info = machine.ssh_info
  ["Host #{machine.name}", "HostName #{info[:host]}", "Port #{info[:port]}", "User #{info[:username]}",
   *info[:private_key_path].map { |key| "IdentityFile \"#{key}\"" },
   *("ProxyCommand #{info[:proxy_command]}" if info[:proxy_command]),
   "IdentitiesOnly yes", "StrictHostKeyChecking no", "UserKnownHostsFile /dev/null", "LogLevel ERROR\n"].join("\n  ")
end

# cluster_up creates, repairs or upgrades the cluster. It runs once per Vagrant command, as soon as
# all VMs are running.
done = false
cluster_up = lambda do |env, machine|
  next if done

  machines = env.active_machines.map { |name, provider| env.machine(name, provider) }.select { |m| m.state.id == :running }
  waiting = (1..nodes).map { |i| "n#{i}" } - machines.map { |m| m.name.to_s }
  next machine.ui.info("skein will be set up when these VMs are also running: #{waiting.join(", ")}") if waiting.any?

  done = true
  ssh_file = File.join(state, "ssh_config")
  File.write(ssh_file, machines.map(&ssh_config).join("\n"))
  ok = system(environment, File.expand_path("bin/skein", __dir__), "cluster", "up", "--yes", "--ssh-config", ssh_file, "--name", "vagrant",
              "--network", "#{subnet}.0/24", "--set", "SKEIN_DEMO_IMAGES=true", *machines.map { |m| m.name.to_s })
  stop.call("cannot run bin/skein: build it for this host with \"go build -o bin/skein ./cli/skein\", then run vagrant provision") if ok.nil?
  stop.call("skein cluster up failed: fix the cause, then run vagrant provision") unless ok
  machine.ui.success("To use this cluster, run: SKEIN_CONFIG=#{config_file} bin/skein status")
end

# forget deletes the cluster's credentials together with its last VM.
forget = ->(env, _machine) { FileUtils.rm_f(environment.values) if env.active_machines.empty? }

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

      node.trigger.after %i[up provision] do |t|
        t.name = "skein cluster up"
        t.ruby(&cluster_up)
      end
      node.trigger.after :destroy do |t|
        t.name = "delete the CLI context"
        t.ruby(&forget)
      end
    end
  end
end
