package fields

// table has a row for every field that Docker 20.10 to 29 reports. docs/reference/docker-fields.md is generated
// from it:
//
//	go test ./cli/internal/project/movein/plan/fields -run Reference -update
var table = map[Kind][]row{Container: containerRows, Network: networkRows, Volume: volumeRows, Daemon: daemonRows}

const (
	config         = "Config"
	host           = "HostConfig"
	hostMount      = "HostConfig/Mounts"
	endpoint       = "NetworkSettings/Networks/*"
	networkOptions = "Options"

	driverOption = "com.docker.network."
	bridgeOption = driverOption + "bridge."

	recreate = `run "docker compose up -d"`
	orStay   = ", or keep the project in Docker"
)

// without returns the hint for a key that skein ignores.
func without(key string) string { return "remove " + key + " from the file and " + recreate + orStay }

// changed returns a row for fields that skein takes from the file. Docker's value may differ from that.
func changed(parent, name, key string, differs func(value any, s *Subject) bool) row {
	const hint = `put Docker's value in the file, or run "docker compose up -d --force-recreate"`
	return stays(parent, name, "has another "+key+" in Docker than in the file", hint).when(func(value any, s *Subject) bool {
		return s.Container.State.Running && differs(value, s) // a stopped one may be a leftover
	})
}

var containerRows = []row{
	// Identity and state.
	kept("", "Name", "other services resolve it"),
	kept("", "Image ImageManifestDescriptor", "skein takes that image"),
	kept("", "Path Args", "they follow from the command"),
	kept("", "GraphDriver Storage Driver SizeRw SizeRootFs", "the files outside mounts move with the container"),
	kept("", "ResolvConfPath HostnamePath HostsPath", "skein writes these files from the same settings"),
	harmless("", "Id Created RestartCount ExecIDs Platform", "they describe Docker's own container"),
	harmless("", "MountLabel ProcessLabel AppArmorProfile", "skein confines the container itself, and rejects custom profiles and labels"),
	stays("", "LogPath", "writes a log file that READER reads, but in skein it would write none there",
		"stop READER for the move, and then let it read /var/log/pods").when(isLogRead),
	checked("State", "Status Running Paused Restarting Dead Health", "is paused, restarting or unhealthy"),
	harmless("State", "OOMKilled Pid ExitCode Error StartedAt FinishedAt", "they describe Docker's own container"),

	// The process.
	checked(config, "Image Cmd Entrypoint Env User WorkingDir Labels", "differs from the file"),
	changed(config, "Hostname", "hostname", hostnameDiffers),
	kept(config, "Domainname Tty OpenStdin Healthcheck StopSignal StopTimeout ExposedPorts Volumes NetworkDisabled", "from the file and the image"),
	harmless(config, "AttachStdin AttachStdout AttachStderr StdinOnce", "they apply to Docker's client"),
	harmless(config, "ArgsEscaped OnBuild Shell", "they apply to builds"),
	kept(host, "Init", "from the file, or from the daemon's defaults"),
	kept(host, "GroupAdd Annotations Umask", "from the file"),
	harmless(host, "ContainerIDFile ConsoleSize", "they apply to Docker's client"),
	changed(host, "RestartPolicy", "restart policy", restartDiffers),
	stays(host, "AutoRemove", "is deleted when it stops, so a fallback could not start it", recreate+" instead"),
	stays(host+"/LogConfig", "Type", "sends its log to VALUE, but skein would only store it on the node",
		"set logging.driver to local or journald and "+recreate+orStay).except("json-file", "local", "journald", "none"),
	stays(host+"/LogConfig", "Config", "has options for journald that skein does not support, so its entries would differ",
		"use only the option tag, with {{.Name}}, {{.ImageName}} or {{.ID}}, and "+recreate).when(hasJournalOptions),

	// Resources.
	changed(host, "Memory", "memory limit", memoryDiffers),
	changed(host, "NanoCpus", "CPU limit", cpusDiffer),
	changed(host, "CpuQuota", "cpu_quota", quotaDiffers),
	changed(host, "CpusetCpus", "cpuset", cpusetDiffers),
	changed(host, "PidsLimit", "pids_limit", pidsDiffer),
	kept(host, "CpuPeriod CpuShares CpuCount MemoryReservation OomScoreAdj", "from the file"),
	kept(host, "Ulimits ShmSize", "from the file, or from the daemon's defaults"),
	harmless(host, "MemorySwappiness BlkioWeight BlkioWeightDevice", "they only shift priorities under load"),
	harmless(host, "CpuPercent IOMaximumIOps IOMaximumBandwidth Isolation", "they apply to Windows"),
	stays(host, "MemorySwap", "may use swap beyond its memory limit, but in skein it would be killed at that limit",
		"raise mem_limit, "+without("memswap_limit")).when(reliesOnSwap),
	stays(host, "OomKillDisable", "is exempt from the OOM killer, but would not be in skein", without("oom_kill_disable")),
	stays(host, "KernelMemory KernelMemoryTCP", "has a limit on kernel memory, which skein cannot set", `run "docker compose up -d --force-recreate"`),
	stays(host, "CpusetMems", "is tied to memory nodes, which skein cannot do", `run "docker compose up -d --force-recreate"`),
	stays(host, "CpuRealtimePeriod CpuRealtimeRuntime", "has a real-time CPU budget, which skein cannot reserve", without("cpu_rt_period and cpu_rt_runtime")),
	stays(host, "BlkioDeviceReadBps BlkioDeviceWriteBps BlkioDeviceReadIOps BlkioDeviceWriteIOps",
		"has a limit on disk throughput, which skein cannot set", without("blkio_config")),
	stays(host, "StorageOpt", "has a limit on the size of its root file system, which skein cannot set", without("storage_opt")),
	stays(host, "CgroupParent Cgroup", "runs below the cgroup VALUE, whose limits would not apply in skein", without("cgroup_parent")),

	// Security.
	changed(host, "Privileged", "value of privileged", privilegedDiffers),
	changed(host, "ReadonlyRootfs", "value of read_only", readOnlyDiffers),
	changed(host, "CapAdd", "cap_add", addedCapabilitiesDiffer),
	changed(host, "CapDrop", "cap_drop", droppedCapabilitiesDiffer),
	kept(host, "SecurityOpt Sysctls PidMode IpcMode Devices", "from the file; skein rejects the values that it cannot keep"),
	harmless(host, "Capabilities", "Docker ignores it"),
	stays(host, "MaskedPaths ReadonlyPaths", "has all of /proc and /sys, but skein would mask parts of them",
		"make it privileged, or "+without("systempaths=unconfined")).when(unmasksPaths),
	stays(host, "CgroupnsMode", "sees the host's cgroups, but in skein it would see only its own", without(`"cgroup: host"`)).when(needsHostCgroups),
	stays(host, "UTSMode", "shares the host's name, which skein does not support", without("uts")),
	stays(host, "UsernsMode", "has its own user namespace, which skein does not support", without("userns_mode")).except("host"),
	stays(host, "Runtime", "runs under the runtime VALUE, but skein would use runc", `set "runtime: runc" and `+recreate+orStay).when(needsRuntime),
	stays(host, "DeviceRequests DeviceCgroupRules", "requests devices in a way that skein does not support", "list the device files under devices, and "+recreate),

	// Mounts.
	checked("Mounts", "Type Name Source Destination Driver RW", "differs from the file"),
	harmless("Mounts", "Mode", "it repeats the other fields, or selects an SELinux label"),
	stays("Mounts", "Propagation", "passes its own mounts to the host with VALUE, which skein does not allow",
		"use rslave if it only needs the host's mounts"+orStay).except("private", "rprivate", "slave", "rslave"),
	kept(host, "Binds VolumesFrom Tmpfs", "from the file"),
	kept(hostMount, "Type Source Target ReadOnly TmpfsOptions", "from the file"),
	kept(hostMount+"/BindOptions", "Propagation CreateMountpoint", "from the file"),
	kept(hostMount+"/VolumeOptions", "NoCopy Subpath DriverConfig", "from the file"),
	harmless(hostMount, "Consistency VolumeOptions/Labels", "they have no effect on Linux"),
	stays(hostMount, "BindOptions/NonRecursive BindOptions/ReadOnlyNonRecursive BindOptions/ReadOnlyForceRecursive",
		"has a mount with the option recursive, which skein does not support", without("that option")),
	stays(hostMount, "ImageOptions ClusterOptions", "mounts an image or a volume of Swarm, which skein does not support", without("that mount")),
	stays(host, "VolumeDriver", "has the volume driver VALUE, which skein does not support", without("volume_driver")).except("local"),

	// Networks.
	checked(host, "NetworkMode PortBindings", "differs from the file"),
	kept(host, "Dns DnsOptions DnsSearch", "from the file, or from the daemon's defaults"),
	kept(host, "ExtraHosts Links", "from the file"),
	stays(host, "PublishAllPorts", "publishes all its ports, but skein would publish only those in the file", recreate+" instead"),
	checked("NetworkSettings", "Ports", "has a port that skein would open on other addresses"),
	harmless("NetworkSettings", "SandboxID SandboxKey Bridge HairpinMode EndpointID MacAddress LinkLocalIPv6Address LinkLocalIPv6PrefixLen "+
		"SecondaryIPAddresses SecondaryIPv6Addresses GlobalIPv6Address GlobalIPv6PrefixLen IPv6Gateway", "they describe Docker's own interfaces"),
	kept("NetworkSettings", "IPAddress IPPrefixLen Gateway", "the service keeps its address"),
	kept(endpoint, "IPAddress IPPrefixLen Gateway IPAMConfig/IPv4Address", "the service keeps its address"),
	kept(endpoint, "Aliases DNSNames Links GwPriority", "from the file, and the host name"),
	harmless(endpoint, "NetworkID EndpointID GlobalIPv6Address GlobalIPv6PrefixLen IPv6Gateway", "Docker assigns them anew at each start"),
	stays(config, "MacAddress", macText, without("mac_address")).when(hasFixedMAC),
	stays(endpoint, "MacAddress", macText, without("mac_address")).when(hasFixedMAC),
	stays(endpoint+"/IPAMConfig", "IPv6Address LinkLocalIPs", "has the fixed address VALUE, which it would lose", without("ipv6_address and link_local_ips")),
	stays(endpoint, "DriverOpts", "has options for a network interface, but in skein it would have only a plain eth0",
		without("its interface_name and driver_opts")).except("map[" + driverOption + "endpoint.ifname:eth0]"),
}

const macText = "has a fixed MAC address, but skein would assign another"

var networkRows = []row{
	kept("", "Name Internal Labels", "skein stores them with the network"),
	checked("", "Containers", "has a container that stays in Docker at a fixed address"),
	harmless("", "Id Created Scope Attachable Peers Services Status", "they describe Docker's own network"),
	harmless("", "EnableIPv6", "names resolve to the IPv4 addresses, and published ports still answer over IPv6"),
	stays("", "Driver", "has the driver VALUE, so its containers would lose their addresses on it",
		"use a bridge network and publish the ports"+orStay).except("bridge"),
	stays("", "EnableIPv4", "has only IPv6, but in skein it would have only IPv4", without("enable_ipv4")).when(lacksIPv4),
	stays("", "Ingress ConfigOnly ConfigFrom", "belongs to Swarm or depends on another network", "use an ordinary bridge network"+orStay),
	stays("IPAM", "Driver", "gets its addresses from VALUE, which skein cannot use", without("ipam.driver")).except("default"),
	harmless("IPAM", "Options", "the default driver ignores them"),
	stays("IPAM/Config", "Subnet", "has several IPv4 subnets, but skein would keep only the first", without("the other subnets")).when(hasSeveralSubnets),
	kept("IPAM/Config", "Gateway AuxiliaryAddresses", "skein stores them with the network"),
	harmless("IPAM/Config", "IPRange", "each service keeps its address"),

	stays(networkOptions, bridgeOption+"enable_icc", "separates its containers with enable_icc=false, but in skein they would reach each other",
		"put the services on separate networks instead").when(separatesContainers),
	stays(networkOptions, bridgeOption+"enable_ip_masquerade", "has enable_ip_masquerade=false, but in skein its services would connect from the node's address",
		"use an internal network instead, or remove the option").when(skipsMasquerade),
	stays(networkOptions, driverOption+"host_ipv4 "+driverOption+"host_ipv6",
		"connects from the address VALUE, but in skein its services would connect from the node's address", withoutOption),
	stays(networkOptions, bridgeOption+"gateway_mode_ipv4 "+bridgeOption+"gateway_mode_ipv6",
		"has the gateway mode VALUE, but skein supports only nat", withoutOption).except("nat"),
	stays(networkOptions, bridgeOption+"inhibit_ipv4", "has no gateway on the host, but would have one in skein", withoutOption).except("false"),
	stays(networkOptions, bridgeOption+"trusted_host_interfaces", "is routed from VALUE, which skein does not do", withoutOption),
	stays(networkOptions, driverOption+"container_iface_prefix", "names its interfaces VALUE, but skein would name them eth0", withoutOption).except("eth"),
	kept(networkOptions, bridgeOption+"host_binding_ipv4", "ports keep their default address"),
	checked(networkOptions, bridgeOption+"name", "has a bridge that a rule of the firewall names"),
	harmless(networkOptions, driverOption+"driver.mtu", "skein takes the MTU from the host's interface"),
	harmless(networkOptions, bridgeOption+"default_bridge "+driverOption+"enable_ipv4 "+driverOption+"enable_ipv6 "+
		driverOption+"advertise_addr_nmsgs "+driverOption+"advertise_addr_ms", "they describe Docker's own network"),
	harmless(networkOptions, "*", "the driver ignores an option whose name does not begin with com.docker"),
}

const withoutOption = "create the network again without that option" + orStay

var volumeRows = []row{
	kept("", "Name Mountpoint", "its data moves with the project"),
	checked("", "Driver", "is not stored by Docker itself"),
	stays("", "Options", "is a tmpfs with options besides size, or a bind with noexec or nosuid, which skein would ignore",
		"use the service's key tmpfs, or a directory that the host mounts with those options, and "+recreate).when(hasIgnoredOptions),
	stays("", "ClusterVolume", "belongs to Swarm", "mount that storage on the host, and bind-mount the directory"),
	harmless("", "CreatedAt Labels Scope Status UsageData", "they describe Docker's own volume"),
}

var daemonRows = []row{
	kept("", "DockerRootDir Driver DriverStatus Containerd", "the move reads the data from there"),
	kept("", "LoggingDriver DefaultRuntime", "each container reports its own"),
	checked("", "FirewallBackend", "has rules that would treat a Pod differently"),
	stays("", "SecurityOptions", "has its own seccomp profile, but skein would apply the default one",
		"remove seccomp-profile from Docker's daemon.json and restart Docker, to see whether the projects work with that").when(hasOwnSeccomp),
	stays("", "NRI", "lets NRI plugins change its containers, which would not happen in skein", "turn off nri-opts in Docker's daemon.json"+orStay),
	harmless("", "ID Name Labels ServerVersion ExperimentalBuild Debug ProductLicense Warnings SystemTime SystemStatus NFd NGoroutines NEventsListener "+
		"Containers ContainersRunning ContainersPaused ContainersStopped Images LiveRestoreEnabled InitBinary ContainerdCommit RuncCommit InitCommit",
		"they describe Docker itself"),
	harmless("", "KernelVersion OperatingSystem OSVersion OSType Architecture NCPU MemTotal CgroupDriver CgroupVersion Isolation MemoryLimit SwapLimit "+
		"KernelMemory KernelMemoryTCP CpuCfsPeriod CpuCfsQuota CPUShares CPUSet PidsLimit OomKillDisable IPv4Forwarding BridgeNfIptables BridgeNfIp6tables",
		"they describe the host, which stays the same"),
	harmless("", "Plugins Runtimes CDISpecDirs DiscoveredDevices GenericResources DefaultAddressPools",
		"a container, network or volume that uses one reports that itself"),
	harmless("", "IndexServerAddress RegistryConfig HttpProxy HttpsProxy NoProxy", "they apply to pulls, and the move takes the images from Docker"),
	harmless("", "Swarm ClusterStore ClusterAdvertise", "only Compose projects move"),
}
