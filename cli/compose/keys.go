package compose

// decisions has one decision for every key of the Compose specification. It drives the warnings and
// refusals of checkKeys, and docs/reference/compose-keys.md is generated from it:
//
//	go test ./cli/compose -run Reference -update
//
// A key is a path from the top of the file. "*" stands for a name that the user chooses, and list
// indexes are left out. The children of an honoured key need decisions of their own; every other
// decision covers the children too.
var decisions = []decision{
	// The file.
	honour("", "name include services networks volumes secrets configs"),
	honour("include", "path project_directory env_file"),
	unused("", "version"),
	refuse("", "jobs", `run it with "skein run NAME --every SCHEDULE"`),
	refuse("", "models", "run the model as a service"),

	// The process.
	honour(svc, "image command entrypoint environment env_file working_dir user tty stdin_open init"),
	honour(svc, "profiles extends annotations label_file stop_signal stop_grace_period"),
	honour(svc+".env_file", "path required format"),
	honour(svc+".extends", "file service"),
	honour(svc, "labels").noting("Pod labels, or annotations where Kubernetes rejects the label. Labels for Traefik and similar programs get a warning"),
	honour(svc, "platform").noting("selects nodes of that architecture; Linux only"),
	honour(svc, "pull_policy"),
	warn(svc, "pull_refresh_after", "use pull_policy: every_DURATION"),
	honour(svc, "post_start pre_stop").noting("one command each"),
	honour(svc+".post_start "+svc+".pre_stop", "command"),
	refuse(svc+".post_start "+svc+".pre_stop", "user privileged working_dir environment", "a hook runs with the container's settings; change them in its command"),
	refuse(svc, "pre_start", "make it a service, and depend on it with condition: service_completed_successfully"),
	refuse(svc, "provider", "run what it provides as a service"),
	refuse(svc, "models", "run the model as a service, and pass its address in a variable"),
	unused(svc, "attach develop"),
	honour(svc, "logging"),
	warn(svc+".logging", "driver", `output stays on the node, where "skein logs" reads it`).except("json-file local"),
	warn(svc+".logging", "options", "output is kept as it is written, up to max-size times max-file").except("max-size max-file compress"),

	// Start order, health and restarts.
	honour(svc, "restart depends_on healthcheck"),
	honour(svc+".depends_on.*", "condition required restart"),
	honour(svc+".healthcheck", "test interval timeout retries disable start_period start_interval"),
	honour(svc+".deploy", "restart_policy"),
	honour(svc+".deploy.restart_policy", "condition"),
	honour(svc+".deploy.restart_policy", "max_attempts").noting("as `restart: on-failure:N`"),
	warn(svc+".deploy.restart_policy", "delay window", "a crashed container is restarted with increasing backoff"),

	// Building.
	honour(svc, "build").noting("built by `apply --build`, for one platform"),
	honour(svc+".build", "context dockerfile dockerfile_inline args target labels tags platforms pull no_cache no_cache_filter"),
	honour(svc+".build", "additional_contexts secrets ssh cache_from cache_to network extra_hosts shm_size ulimits"),
	honour(svc+".build", "entitlements privileged"),
	honour(svc+".build.secrets", "source target"),
	honour(svc+".build.ssh", "id path"),
	honour(svc+".build.ulimits.*", "single soft hard"),
	warn(svc+".build.secrets", "uid gid mode", "set it in the Dockerfile's RUN --mount"),
	warn(svc+".build", "provenance sbom", "the cluster stores no attestations").except("false"),
	refuse(svc+" "+svc+".build", "isolation", "containers run on Linux").except("default"),

	// Resources.
	honour(svc, "cpus cpu_count cpu_period cpu_quota mem_limit mem_reservation shm_size ulimits"),
	honour(svc+".ulimits.*", "single soft hard"),
	honour(svc, "cpu_shares").noting("a CPU request of 1m for each 32 shares; the project's other services count as 1024"),
	honour(svc, "cpuset umask"),
	honour(svc, "pids_limit").noting("4096 if unset or -1; a higher limit needs `apply --allow`"),
	honour(svc, "oom_score_adj").noting("at least -997; a negative value needs `apply --allow`"),
	honour(svc, "memswap_limit").noting("a container with a memory limit gets no swap, so a value above that limit gets a warning"),
	warn(svc, "mem_swappiness", "the node's setting applies"),
	warn(svc, "oom_kill_disable", "a container that exceeds its memory limit is killed"),
	warn(svc, "cpu_rt_period cpu_rt_runtime", "no real-time CPU budget is reserved"),
	unused(svc, "cpu_percent"),
	honour(svc, "blkio_config"),
	warn(svc+".blkio_config", "weight weight_device", "all containers share the disks equally"),
	warn(svc+".blkio_config", "device_read_bps device_read_iops device_write_bps device_write_iops", "disk throughput cannot be limited"),
	warn(svc, "storage_opt", "the size of the container's own file system is not limited; set read_only: true and mount a volume"),
	warn(svc, "cgroup_parent", "skein manages the cgroups; set cpus and mem_limit on the service instead"),
	refuse(svc, "gpus", "list the GPU's device files under devices"),

	// Deployment.
	honour(svc, "scale deploy"),
	honour(svc+".deploy", "replicas labels resources placement update_config"),
	warn(svc+".deploy", "mode", `the service is replicated; write restart: "no" to run it once`).except("replicated global"),
	warn(svc+".deploy", "endpoint_mode", "it applies to Swarm only").except("vip"),
	warn(svc+".deploy", "rollback_config", "a rollback follows update_config"),
	honour(svc+".deploy.update_config", "parallelism order"),
	warn(svc+".deploy.update_config", "delay monitor max_failure_ratio", "an update continues as soon as the new replicas are healthy"),
	warn(svc+".deploy.update_config", "failure_action", "a failed update is rolled back").except("rollback"),
	honour(svc+".deploy.placement", "constraints").noting("`node.hostname`, `node.labels.KEY`, `node.platform.arch`, `node.platform.os` and `node.role`; every node is a manager"),
	honour(svc+".deploy.placement", "preferences max_replicas_per_node"),
	honour(svc+".deploy.placement.preferences", "spread"),
	honour(svc+".deploy.resources", "limits reservations"),
	honour(limitsKey+" "+reservationsKey, "cpus memory"),
	honour(limitsKey, "pids"),
	refuse(reservationsKey, "pids", "move it to limits"),
	refuse(limitsKey+" "+reservationsKey, "devices generic_resources", "list the device files under the service's devices"),

	// Security.
	honour(svc, "cap_add cap_drop group_add privileged read_only"),
	honour(svc, "sysctls").noting("Kubernetes' safe set, `net.core.somaxconn`, and forwarding and redirects; others are refused"),
	honour(svc, "security_opt").noting("`no-new-privileges`, `seccomp:unconfined`, `apparmor:unconfined` and `label:disable`; profiles and labels are refused"),
	honour(svc, "pid").noting("`host` only"),
	honour(svc, "ipc").noting("`service:NAME` only together with `network_mode: service:NAME`"),
	warn(svc, "cgroup", "a container has its own cgroup namespace on cgroup v2, and the node's on v1").except("private"),
	refuse(svc, "userns_mode", "remove it, and set user").except("host"),
	refuse(svc, "uts", "remove it: a container has its own host name"),
	refuse(svc, "runtime", "remove it: containers run under runc").except("runc"),
	refuse(svc, "credential_spec", "containers run on Linux"),
	refuse(svc, "device_cgroup_rules", "list the devices under devices"),
	refuse(svc, "use_api_socket", "remove it: there is no Docker engine"),

	// Names, ports and networks.
	honour(svc, "container_name hostname domainname links dns dns_opt dns_search extra_hosts expose ports networks network_mode"),
	warn(svc+" "+svc+".networks.*", "mac_address", "the cluster assigns MAC addresses"),
	honour(svc, "external_links").noting("to services of other projects on a shared network"),
	honour(svc+".ports", "target published host_ip protocol"),
	unused(svc+".ports", "name mode app_protocol"),
	honour(svc+".networks.*", "aliases"),
	honour(svc+".networks.*", "ipv4_address").noting("other services of the project reach it there; it cannot bind to the address"),
	warn(svc+".networks.*", "ipv6_address link_local_ips", "the cluster assigns addresses; use the service's name"),
	warn(svc+".networks.*", "priority gw_priority driver_opts", "a container has one network interface"),
	warn(svc+".networks.*", "interface_name", "a container has one network interface, eth0").except("eth0"),
	warn(svc+".networks.*", "use_service_name_alias", "a service's name always resolves").except("true"),
	honour("networks.*", "name internal external ipam"),
	unused("networks.*", "attachable"),
	warn("networks.*", "driver", "services use the cluster's network; publish ports to reach them from the LAN").except("bridge overlay"),
	warn("networks.*", "driver_opts", "services use the cluster's network").
		refusing(bridgeOption + "enable_icc=false " + bridgeOption + "enable_ip_masquerade=false " + bridgeOption + "host_binding_ipv4"),
	warn("networks.*", "enable_ipv4", "the cluster's network is IPv4").except("true"),
	warn("networks.*", "enable_ipv6", "the cluster's network is IPv4").except("false"),
	warn("networks.*.ipam", "driver", "the cluster assigns addresses").except("default"),
	warn("networks.*.ipam", "config options", "services without an ipv4_address have addresses in 10.64.0.0/12 and 10.96.0.0/16, and there is no gateway address"),

	// Storage.
	honour(svc, "volumes volumes_from tmpfs devices secrets configs"),
	honour(svc+".devices", "source target permissions"),
	honour(svc+".volumes", "type").noting("`volume`, `bind` and `tmpfs`"),
	honour(svc+".volumes", "source target read_only bind volume tmpfs"),
	unused(svc+".volumes", "consistency"),
	refuse(svc+".volumes", "image", "copy the files into the service's image"),
	honour(svc+".volumes.bind", "create_host_path"),
	unused(svc+".volumes.bind", "selinux"),
	warn(svc+".volumes.bind", "propagation", "later mounts below the path do not propagate").except("private rprivate"),
	refuse(svc+".volumes.bind", "recursive", "remove it, and mount the subdirectories that the service needs").except("enabled"),
	honour(svc+".volumes.volume", "nocopy subpath"),
	honour(svc+".volumes.tmpfs", "size mode"),
	honour(svc+".secrets "+svc+".configs", "source target uid gid mode"),
	honour("volumes.*", "external"),
	honour("volumes.*", "driver driver_opts").noting("the `local` driver: `size`, and the types `none` (bind), `nfs` and `tmpfs`"),
	honour("volumes.*", "name").noting("not shared between projects"),
	honour("secrets.* configs.*", "name").noting("selects an external object"),
	honour("secrets.* configs.*", "file environment content external"),
	refuse("secrets.* configs.*", "driver driver_opts template_driver", "use file or environment"),
	warn("networks.* volumes.* secrets.* configs.* "+svc+".volumes.volume", "labels", "only the labels of services are kept"),

	// Keys of the first Compose format. The library's schema rejects them; checkKeys never sees them.
	refuse(svc, "net", "write network_mode"),
	refuse(svc, "dockerfile", "move it under build"),
	refuse(svc, "log_driver log_opt", "write logging"),
	refuse(svc, "volume_driver", "write driver under the top-level volumes"),
}

const (
	svc             = "services.*"
	limitsKey       = svc + ".deploy.resources.limits"
	reservationsKey = svc + ".deploy.resources.reservations"
	bridgeOption    = "com.docker.network.bridge."
)
