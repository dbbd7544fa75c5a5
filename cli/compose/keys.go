package compose

// decisions has one decision for every key of the Compose specification. It drives the warnings and
// refusals of checkKeys.
//
// A key is a path from the top of the file. "*" stands for a name that the user chooses, and list
// indexes are omitted. Each child of an honored key needs its own decision. Any other decision also
// covers the key's children.
//
// docs/reference/compose-keys.md is generated from this list:
//
//	go test ./cli/compose -run Reference -update
var decisions = []decision{
	// The file.
	honor("", "name include services networks volumes secrets configs"),
	honor("include", "path project_directory env_file"),
	unused("", "version"),
	refuse("", "jobs", `run it with "skein run NAME --every SCHEDULE"`),
	refuse("", "models", "run the model as a service"),

	// The process.
	honor(svc, "image command entrypoint environment env_file working_dir user tty stdin_open init"),
	honor(svc, "profiles extends annotations label_file stop_signal stop_grace_period"),
	honor(svc+".env_file", "path required format"),
	honor(svc+".extends", "file service"),
	honor(svc, "labels").withNote("converted to Pod labels, or to annotations if Kubernetes does not allow them as labels. " +
		"`skein.dev/host` creates an Ingress. A proxy reads them from the [discovery socket](discovery.md)"),
	honor(svc, "platform").withNote("selects nodes of that architecture; Linux only"),
	honor(svc, "pull_policy"),
	warn(svc, "pull_refresh_after", "use pull_policy: every_DURATION"),
	honor(svc, "post_start pre_stop").withNote("one command each"),
	honor(svc+".post_start "+svc+".pre_stop", "command"),
	refuse(svc+".post_start "+svc+".pre_stop", "user privileged working_dir environment", "a hook runs with the container's settings; change the user, directory or environment in the hook's command"),
	refuse(svc, "pre_start", "move the command to a separate service, and depend on that service with condition: "+
		"service_completed_successfully"),
	refuse(svc, "provider", "run the dependency as a regular service"),
	refuse(svc, "models", "run the model as a service, and pass its address in a variable"),
	unused(svc, "attach develop"),
	honor(svc, "logging"),
	honor(svc+".logging", "driver").withNote("`json-file`, `local`, `none`, and `journald` for a project in place; see [Log drivers](docker-settings.md#log-drivers). " +
		"Others are ignored with a warning"),
	honor(svc+".logging", "options").withNote("`max-size`, `max-file`, `compress`, and `tag` for `journald`; others are ignored with a warning"),

	// Start order, health and restarts.
	honor(svc, "restart depends_on healthcheck"),
	honor(svc+".depends_on.*", "condition required restart"),
	honor(svc+".healthcheck", "test interval timeout retries disable start_period start_interval"),
	honor(svc+".deploy", "restart_policy"),
	honor(svc+".deploy.restart_policy", "condition"),
	honor(svc+".deploy.restart_policy", "max_attempts").withNote("same as `restart: on-failure:N`"),
	warn(svc+".deploy.restart_policy", "delay window", "a crashed container is restarted with increasing backoff"),

	// Building.
	honor(svc, "build").withNote("built by `apply --build`, for one platform"),
	honor(svc+".build", "context dockerfile dockerfile_inline args target labels tags platforms pull no_cache no_cache_filter"),
	honor(svc+".build", "additional_contexts secrets ssh cache_from cache_to network extra_hosts shm_size ulimits"),
	honor(svc+".build", "entitlements privileged"),
	honor(svc+".build.secrets", "source target"),
	honor(svc+".build.ssh", "id path"),
	honor(svc+".build.ulimits.*", "single soft hard"),
	warn(svc+".build.secrets", "uid gid mode", "set it in the Dockerfile's RUN --mount"),
	warn(svc+".build", "provenance sbom", "the cluster stores no attestations").except("false"),
	refuse(svc+" "+svc+".build", "isolation", "containers run on Linux").except("default"),

	// Resources.
	honor(svc, "cpus cpu_count cpu_period cpu_quota mem_limit mem_reservation shm_size ulimits"),
	honor(svc+".ulimits.*", "single soft hard"),
	honor(svc, "cpu_shares").withNote("a CPU request of 1m for each 32 shares; other services in the project then default to 1024 shares"),
	honor(svc, "cpuset umask"),
	honor(svc, "pids_limit").withNote("4096 if unset or -1; a higher limit needs `apply --allow`"),
	honor(svc, "oom_score_adj").withNote("at least -997; a negative value needs `apply --allow`"),
	honor(svc, "memswap_limit").withNote("a container with a memory limit gets no swap, so a value above the memory limit causes a warning"),
	warn(svc, "mem_swappiness", "the node's setting applies"),
	warn(svc, "oom_kill_disable", "a container that exceeds its memory limit is killed"),
	warn(svc, "cpu_rt_period cpu_rt_runtime", "no real-time CPU budget is reserved"),
	unused(svc, "cpu_percent"),
	honor(svc, "blkio_config"),
	warn(svc+".blkio_config", "weight weight_device", "all containers share the disks equally"),
	warn(svc+".blkio_config", "device_read_bps device_read_iops device_write_bps device_write_iops", "disk throughput cannot be limited"),
	warn(svc, "storage_opt", "the size of the container's root file system is not limited; set read_only: true and mount a volume"),
	warn(svc, "cgroup_parent", "skein manages the cgroups; set cpus and mem_limit on the service instead"),
	refuse(svc, "gpus", "list the GPU's device files under the service's devices key"),

	// Deployment.
	honor(svc, "scale deploy"),
	honor(svc+".deploy", "replicas labels resources placement update_config"),
	warn(svc+".deploy", "mode", `the service is replicated; set restart: "no" to run it once`).except("replicated global"),
	warn(svc+".deploy", "endpoint_mode", "the setting applies only to Docker Swarm").except("vip"),
	warn(svc+".deploy", "rollback_config", "a rollback uses the settings in update_config"),
	honor(svc+".deploy.update_config", "parallelism order"),
	warn(svc+".deploy.update_config", "delay monitor max_failure_ratio", "an update continues as soon as the new replicas are healthy"),
	warn(svc+".deploy.update_config", "failure_action", "a failed update is rolled back").except("rollback"),
	honor(svc+".deploy.placement", "constraints").withNote("`node.hostname`, `node.labels.KEY`, `node.platform.arch`, `node.platform.os` and `node.role`; every node is a manager"),
	honor(svc+".deploy.placement", "preferences max_replicas_per_node"),
	honor(svc+".deploy.placement.preferences", "spread"),
	honor(svc+".deploy.resources", "limits reservations"),
	honor(limitsKey+" "+reservationsKey, "cpus memory"),
	honor(limitsKey, "pids"),
	refuse(reservationsKey, "pids", "move it to limits"),
	refuse(limitsKey+" "+reservationsKey, "devices generic_resources", "list the device files under the service's devices key"),

	// Security.
	honor(svc, "cap_add cap_drop group_add privileged read_only"),
	honor(svc, "sysctls").withNote("the sysctls that Kubernetes considers safe, `net.core.somaxconn`, and the settings for IP " +
		"forwarding and redirects; others are rejected"),
	honor(svc, "security_opt").withNote("`no-new-privileges`, `seccomp:unconfined`, `apparmor:skein-default` and `label:disable`; " +
		"`apparmor:unconfined` keeps the default profile, which denies nothing; custom profiles and labels are rejected"),
	honor(svc, "pid").withNote("`host` only"),
	honor(svc, "ipc").withNote("`service:NAME` only together with `network_mode: service:NAME`"),
	warn(svc, "cgroup", "a container has its own cgroup namespace on cgroup v2, and shares the node's cgroup namespace on v1").except("private"),
	refuse(svc, "userns_mode", "remove it, and set the user key to run as a non-root user").except("host"),
	refuse(svc, "uts", "remove it: a container has its own host name"),
	refuse(svc, "runtime", "remove it: containers run under runc").except("runc"),
	refuse(svc, "credential_spec", "containers run on Linux"),
	refuse(svc, "device_cgroup_rules", "list the device files under the service's devices key"),
	refuse(svc, "use_api_socket", "remove it: skein does not run Docker Engine"),

	// Names, ports and networks.
	honor(svc, "container_name hostname domainname links dns dns_opt dns_search extra_hosts expose ports networks network_mode"),
	warn(svc+" "+svc+".networks.*", "mac_address", "the cluster assigns MAC addresses"),
	honor(svc, "external_links").withNote("for services of other projects on a shared network"),
	honor(svc+".ports", "target published host_ip protocol"),
	unused(svc+".ports", "name mode app_protocol"),
	honor(svc+".networks.*", "aliases"),
	honor(svc+".networks.*", "ipv4_address").withNote("other services reach the service at this address; the service cannot bind to it"),
	warn(svc+".networks.*", "ipv6_address link_local_ips", "the cluster assigns addresses; use the service's name"),
	warn(svc+".networks.*", "priority driver_opts", "a container has one network interface"),
	honor(svc+".networks.*", "gw_priority").withNote("selects the network whose default address applies to the published ports"),
	warn(svc+".networks.*", "interface_name", "a container has one network interface, eth0").except("eth0"),
	warn(svc+".networks.*", "use_service_name_alias", "a service's name always resolves").except("true"),
	honor("networks.*", "name internal external ipam"),
	unused("networks.*", "attachable"),
	warn("networks.*", "driver", "services use the cluster's network; publish ports to reach them from the LAN").except("bridge overlay"),
	warn("networks.*", "driver_opts", "services use the cluster's network").
		except(HostBindingOption).refusing(bridgeOption + "enable_icc=false " + bridgeOption + "enable_ip_masquerade=false"),
	warn("networks.*", "enable_ipv4", "the cluster's network is IPv4").except("true"),
	warn("networks.*", "enable_ipv6", "the cluster's network is IPv4").except("false"),
	warn("networks.*.ipam", "driver", "the cluster assigns addresses").except("default"),
	warn("networks.*.ipam", "options", "the cluster assigns addresses"),
	honor("networks.*.ipam", "config").withNote("the first IPv4 subnet of a bridge network; see [Subnets](compose.md#subnets)"),
	honor("networks.*.ipam.config", "subnet gateway"),
	warn("networks.*.ipam.config", "ip_range aux_addresses", "a service without an ipv4_address can get any free address of the subnet"),

	// Storage.
	honor(svc, "volumes volumes_from tmpfs devices secrets configs"),
	honor(svc+".devices", "source target permissions"),
	honor(svc+".volumes", "type").withNote("`volume`, `bind` and `tmpfs`"),
	honor(svc+".volumes", "source target read_only bind volume tmpfs"),
	unused(svc+".volumes", "consistency"),
	refuse(svc+".volumes", "image", "copy the files into the service's image"),
	honor(svc+".volumes.bind", "create_host_path"),
	unused(svc+".volumes.bind", "selinux"),
	warn(svc+".volumes.bind", "propagation", "file systems that are mounted below the path later do not propagate").except("private rprivate slave rslave"),
	refuse(svc+".volumes.bind", "recursive", "remove it, and mount the subdirectories that the service needs").except("enabled"),
	honor(svc+".volumes.volume", "nocopy subpath"),
	honor(svc+".volumes.tmpfs", "size mode"),
	honor(svc+".secrets "+svc+".configs", "source target uid gid mode"),
	honor("volumes.*", "external"),
	honor("volumes.*", "driver driver_opts").withNote("the `local` driver: `size`, and the types `none` (bind), `nfs` and `tmpfs`"),
	honor("volumes.*", "name").withNote("not shared between projects"),
	honor("secrets.* configs.*", "name").withNote("selects an external object"),
	honor("secrets.* configs.*", "file environment content external"),
	refuse("secrets.* configs.*", "driver driver_opts template_driver", "use the file or environment key instead"),
	warn("networks.* volumes.* secrets.* configs.* "+svc+".volumes.volume", "labels", "only the labels of services are kept"),

	// Keys from version 1 of the Compose format. compose-go's schema rejects them, so checkKeys
	// never sees them.
	refuse(svc, "net", "use network_mode"),
	refuse(svc, "dockerfile", "move it under build"),
	refuse(svc, "log_driver log_opt", "use logging"),
	refuse(svc, "volume_driver", "set driver under the top-level volumes key"),
}

const (
	svc             = "services.*"
	limitsKey       = svc + ".deploy.resources.limits"
	reservationsKey = svc + ".deploy.resources.reservations"
	bridgeOption    = "com.docker.network.bridge."
)
