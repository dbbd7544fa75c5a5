package main

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/api/kube"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/lab"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/skeind/payload"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/overlay"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/runc/server"
	"github.com/skein-dev/skein/runtime/shim"
)

func runFlags() []cli.Flag {
	env := func(name string) []string { return []string{"SKEIN_" + name} }
	return []cli.Flag{
		&cli.BoolFlag{Name: "init", Usage: "create a cluster; with --join, create one only if none of the listed nodes belongs to a cluster", EnvVars: env("INIT")},
		&cli.StringSliceFlag{Name: "addresses", Usage: "with --init, a `RANGE` of unused addresses for Services, such as 192.0.2.50-59", EnvVars: env("ADDRESSES")},
		&cli.StringFlag{Name: "pod-cidr", Usage: "address `RANGE` of a new cluster's Pods, from /8 to /20 (default: " + networking.Ranges{}.Pods().String() + ")", EnvVars: env("POD_CIDR")},
		&cli.StringFlag{Name: "service-cidr", Usage: "address `RANGE` of a new cluster's Services, from /16 to /24 (default: " + networking.Ranges{}.Services().String() + ")", EnvVars: env("SERVICE_CIDR")},
		&cli.BoolFlag{Name: "allow-cidr-overlap", Usage: "accept host addresses and routes that overlap the Pod or Service range", EnvVars: env("ALLOW_CIDR_OVERLAP")},
		&cli.StringSliceFlag{Name: "join", Usage: "`ADDRESS` of a node in the cluster to join", EnvVars: env("JOIN")},
		&cli.StringFlag{Name: "token", Usage: "join `TOKEN`", EnvVars: env("TOKEN")},
		&cli.StringFlag{Name: "token-file", Usage: "read the join token from `FILE`", EnvVars: env("TOKEN_FILE")},
		&cli.StringFlag{Name: "config", Usage: "read settings from the YAML `FILE`", EnvVars: env("AGENT_CONFIG")}, // SKEIN_CONFIG belongs to the CLI
		&cli.StringFlag{Name: "data-dir", Usage: "store state in `DIR`", Value: "/var/lib/skein", EnvVars: env("DATA_DIR")},
		&cli.StringFlag{Name: "listen", Usage: "listen on `ADDRESS`, for TCP and UDP", Value: "0.0.0.0:7373", EnvVars: env("LISTEN")},
		&cli.StringFlag{Name: "advertise", Usage: "`ADDRESS` at which other nodes reach this node", EnvVars: env("ADVERTISE")},
		&cli.StringFlag{Name: "name", Usage: "node `NAME` (default: the host name)", EnvVars: env("NAME")},
		&cli.StringSliceFlag{Name: "label", Usage: "add the node label `KEY=VALUE`", EnvVars: env("LABEL")},
		&cli.Int64Flag{Name: "max-pods", Usage: "maximum `NUMBER` of Pods on this node", Value: agent.DefaultPodLimit, EnvVars: env("MAX_PODS")},
		&cli.StringFlag{Name: "socket", Usage: "`PATH` of the local socket", Value: "/run/skein/skein.sock", EnvVars: env("SOCKET")},
		&cli.StringFlag{Name: "log-level", Usage: "minimum log `LEVEL`: debug, info, warn or error", Value: "info", EnvVars: env("LOG_LEVEL")},
		&cli.StringFlag{Name: "log-format", Usage: "log `FORMAT`: text or json", Value: "text", EnvVars: env("LOG_FORMAT")},
		&cli.StringFlag{Name: "snapshot-dir", Usage: "save cluster snapshots in `DIR` while this node is a voter", EnvVars: env("SNAPSHOT_DIR")},
		&cli.DurationFlag{Name: "snapshot-every", Usage: "`DURATION` between snapshots", Value: time.Hour, EnvVars: env("SNAPSHOT_EVERY")},
		&cli.IntFlag{Name: "snapshot-keep", Usage: "`NUMBER` of snapshots to keep", Value: 24, EnvVars: env("SNAPSHOT_KEEP")},
		&cli.StringFlag{Name: "snapshot-passphrase-file", Usage: "`FILE` with the passphrase that lets another cluster decrypt the Secrets in snapshots", EnvVars: env("SNAPSHOT_PASSPHRASE_FILE")},
		&cli.StringFlag{Name: "registry-config", Usage: "read registry settings from `DIR`, in the format of containerd's certs.d", Value: "/etc/skein/certs.d", EnvVars: env("REGISTRY_CONFIG")},
		&cli.StringFlag{Name: "docker-config", Usage: "Docker configuration `FILE` with registry credentials", Value: dockerConfig(), EnvVars: env("DOCKER_CONFIG")},
		&cli.StringFlag{Name: "pod-network", Usage: "routing `MODE` for Pod traffic between nodes: auto, tunnel or direct", Value: "auto", EnvVars: env("POD_NETWORK")},
		&cli.BoolFlag{Name: "encrypt-pods", Usage: "encrypt Pod traffic between nodes with WireGuard; must be the same on all nodes", EnvVars: env("ENCRYPT_PODS")},
		&cli.BoolFlag{Name: "manage-firewall", Usage: "maintain the iptables rules that let Pod traffic pass Docker's and the host's firewall", EnvVars: env("MANAGE_FIREWALL")},
		&cli.BoolFlag{Name: "local-api", Usage: "let only this host and its Pods reach the API, so that no node can join", EnvVars: env("LOCAL_API")},
		&cli.StringFlag{Name: "seccomp-dir", Usage: "`DIR` with the seccomp profiles that Pods may use", Value: "/etc/skein/seccomp", EnvVars: env("SECCOMP_DIR")},
		&cli.Float64Flag{Name: "image-gc-high", Usage: "disk usage, in `PERCENT`, at which unused images are deleted", Value: 85, EnvVars: env("IMAGE_GC_HIGH")},
		&cli.Float64Flag{Name: "image-gc-low", Usage: "disk usage, in `PERCENT`, at which image deletion stops", Value: 80, EnvVars: env("IMAGE_GC_LOW")},
		&cli.DurationFlag{Name: "image-max-age", Usage: "delete images that are unused for `DURATION`; -1s disables deletion by age", Value: 30 * 24 * time.Hour, EnvVars: env("IMAGE_MAX_AGE")},
		&cli.DurationFlag{Name: "image-min-age", Usage: "keep an image for at least `DURATION` after its last use, even if the disk is full", Value: 2 * time.Minute, EnvVars: env("IMAGE_MIN_AGE")},
		&cli.DurationFlag{Name: "log-retention", Usage: "archive container logs and Events for `DURATION`; 0 disables the archive", Value: 7 * 24 * time.Hour, EnvVars: env("LOG_RETENTION")},
		&cli.Float64Flag{Name: "log-disk-percent", Usage: "share of the disk, in `PERCENT`, that archived logs and Events may use", Value: 5, EnvVars: env("LOG_DISK_PERCENT")},
		&cli.StringFlag{Name: "address-program", Usage: "executable `FILE` that routes a floating address to a node, for AddressPools with the provider \"program\"", EnvVars: env("ADDRESS_PROGRAM")},
		&cli.BoolFlag{Name: "forbid-upgrades", Usage: "refuse \"skein cluster upgrade\", so that only root on this host can replace skein", EnvVars: env("FORBID_UPGRADES")},
		&cli.StringFlag{Name: "runc", Usage: "use the runc binary `FILE` instead of the embedded one", EnvVars: env("RUNC")},
		&cli.StringFlag{Name: "way-out", Hidden: true, Usage: "reach registries through a lab's `SOCKET`", EnvVars: env("WAY_OUT")},
		&cli.StringFlag{Name: "cgroup-parent", Hidden: true, Value: "/skein", EnvVars: env("CGROUP_PARENT")},
		&cli.BoolFlag{Name: "demo-images", Usage: "provide the images skein/demo:v1, :v2 and :bad", EnvVars: env("DEMO_IMAGES")},
	}
}

// dockerConfig returns the path of the current user's Docker configuration file.
func dockerConfig() string {
	dir := os.Getenv("DOCKER_CONFIG")
	if dir == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			home = "/root"
		}
		dir = filepath.Join(home, ".docker")
	}
	return filepath.Join(dir, "config.json")
}

func runCommand() *cli.Command {
	return &cli.Command{
		Name:  runName,
		Usage: "run the agent, and restart it if it fails",
		UsageText: `skeind run --init
skeind run --join 192.0.2.10:7373 --token skein1-…
# Start a node that is already a member of a cluster.
skeind run`,
		Flags:  append(runFlags(), &cli.BoolFlag{Name: "check", Usage: "check the settings and the host's prerequisites, and exit"}),
		Action: run,
	}
}

// run execs the shim. The shim then starts this program again as the agent, with the same flags.
func run(c *cli.Context) error {
	if err := awaitDataDisk(c); err != nil {
		return err
	}
	cfg, err := config(c)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return &agent.UsageError{Text: "the agent must run as root to create containers", Hint: "run it with sudo, or as a service"}
	}
	if err := agent.Check(cfg); err != nil {
		return err
	}
	programs, err := findPrograms(c)
	if err != nil {
		return err
	}
	if err := agent.CheckHost(cfg); err != nil {
		return err
	}
	if c.Bool("check") {
		return nil
	}
	program, err := programs.Shim()
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the skeind binary: %w", err)
	}
	if err := os.MkdirAll(cfg.ShimDir, 0o700); err != nil {
		return err
	}
	if err := disk.MakeRoom(cfg.DataDir, disk.Urgent); err != nil {
		cfg.Logger.Warn("cannot make room on the full disk", "err", err)
	}
	file, err := runc.Seal("skeeper", program)
	if err != nil {
		return fmt.Errorf("extract the shim: %w", err)
	}
	defer file.Close() // otherwise the garbage collector may close the file before the exec

	if err := bootstrap.NewDataMounts(cfg.DataDir).Record(); err != nil { // the root file system may be read-only
		cfg.Logger.Warn("cannot record the data disk; the agent will not wait for it at boot", "err", err)
	}
	// The shim inherits this process's PID.
	commandLine := strings.Join(append([]string{self}, os.Args[1:]...), "\x00")
	if err := atomicfile.WriteUnsynced(shim.Dir(cfg.ShimDir).PendingReload(os.Getpid()), []byte(commandLine)); err != nil {
		return fmt.Errorf("save the command line for reload: %w", err)
	}
	raisePriority(cfg.Logger)
	kube.RedirectLogs(cfg.Logger)
	argv := append([]string{"skeeper", cfg.ShimDir, "--", self, agentName}, os.Args[2:]...)
	path := "/proc/self/fd/" + strconv.Itoa(int(file.Fd()))
	// The shim would not see a signal that this process has caught.
	signal.Reset(unix.SIGINT, unix.SIGTERM)
	select {
	case <-c.Context.Done():
		shim.Dir(cfg.ShimDir).DiscardReload()
		return nil
	default:
	}
	return fmt.Errorf("start the shim: %w", unix.Exec(path, argv, shim.Environ()))
}

// awaitDataDisk waits until the disk that holds the data directory is mounted. It must be called
// before anything reads that directory, because an empty one looks like a new node's.
func awaitDataDisk(c *cli.Context) error {
	if err := applyConfigFile(c); err != nil {
		return err
	}
	mounts := bootstrap.NewDataMounts(c.String("data-dir"))
	if c.Bool("check") {
		return mounts.Check()
	}
	log, err := logger(c.String("log-level"), c.String("log-format"))
	if err != nil {
		return err
	}
	return mounts.Await(c.Context, log)
}

// All Pods on the node depend on the shim and the agent, and the failure detector uses their
// response time to decide whether the node is up. The two processes therefore get a higher CPU
// priority than containers, and are the last to be killed when memory runs out. Both values are
// reset to 0 for containers. Niceness applies only within a cgroup; between cgroups, their CPU
// weights decide. The driver gives the Pods' cgroup a weight that bounds the agent's bulk work.
// Lowering single threads instead would let them hold locks of the Go runtime while they wait for a
// CPU, and delay heartbeats.
const (
	niceness = -10
	oomScore = -999
)

// raisePriority applies niceness and oomScore to this process and its children. A failure is not
// fatal; the agent is just slower under load.
func raisePriority(log *slog.Logger) {
	if err := unix.Setpriority(unix.PRIO_PROCESS, 0, niceness); err != nil {
		log.Warn("cannot raise the agent's priority", "err", err)
	}
	if err := os.WriteFile("/proc/self/oom_score_adj", []byte(strconv.Itoa(oomScore)), 0); err != nil {
		log.Debug("cannot lower the agent's OOM score", "err", err)
	}
}

func agentCommand() *cli.Command {
	return &cli.Command{
		Name: agentName, Hidden: true, Flags: runFlags(),
		Usage: "run the agent process; used by the shim",
		Action: func(c *cli.Context) error {
			cfg, err := config(c)
			if err != nil {
				return err
			}
			if err := agent.CheckListen(cfg); err != nil {
				return err
			}
			if err := allowHostActions(&cfg); err != nil {
				return err
			}
			cfg.Host.Firewall = true
			cfg.Heartbeat = shim.TakeHeartbeat()
			if err := server.RelaxTimers(); err != nil {
				cfg.Logger.Debug("cannot raise the agent's timer slack", "err", err)
			}
			programs, err := findPrograms(c)
			if err != nil {
				return err
			}
			cfg.Runc = programs.Runc
			cfg.Resident = programs.Resident
			cfg.RuncVersion = programs.RuncVersion
			cfg.PauseProgram = programs.Shim
			cfg.Demo = programs.Demo
			go manageMemory(c.Context)
			return agent.Run(c.Context, cfg)
		},
	}
}

// findPrograms locates the programs that the agent needs. A missing program is a usage error,
// because a restart would not fix it.
func findPrograms(c *cli.Context) (payload.Programs, error) {
	programs, err := payload.Find(c.Context, payload.Options{Runc: c.String("runc"), Demo: c.Bool("demo-images")})
	var missing *payload.MissingError
	if errors.As(err, &missing) {
		err = &agent.UsageError{Text: missing.Error(), Hint: missing.Hint()}
	}
	return programs, err
}

// config builds the agent's configuration from flags, environment variables and the configuration
// file, in that order of precedence.
func config(c *cli.Context) (agent.Config, error) {
	var cfg agent.Config
	if c.Args().Present() {
		return cfg, &agent.UsageError{Text: fmt.Sprintf("unexpected argument %q", c.Args().First())}
	}
	if err := applyConfigFile(c); err != nil {
		return cfg, err
	}
	log, err := logger(c.String("log-level"), c.String("log-format"))
	if err != nil {
		return cfg, err
	}
	self, err := os.Executable()
	if err != nil {
		return cfg, fmt.Errorf("locate the skeind binary: %w", err)
	}
	data, err := filepath.Abs(c.String("data-dir"))
	if err != nil {
		return cfg, err
	}
	cfg = agent.Config{
		DataDir: data, ShimDir: filepath.Join(data, "keeper"), Socket: c.String("socket"), PodNetwork: c.String("pod-network"), EncryptPods: c.Bool("encrypt-pods"),
		Name: c.String("name"), Init: c.Bool("init"), Addresses: c.StringSlice("addresses"), Join: c.StringSlice("join"),
		SnapshotDir: c.String("snapshot-dir"), SnapshotEvery: c.Duration("snapshot-every"), SnapshotKeep: c.Int("snapshot-keep"),
		SnapshotPassphraseFile: c.String("snapshot-passphrase-file"),
		CgroupParent:           c.String("cgroup-parent"), DemoImages: c.Bool("demo-images"),
		UnpackArgs: []string{self, unpackName}, CopyArgs: []string{self, copyName},
		Version: buildVersion(), Logger: log, Labels: map[string]string{},
		Announcement: announce,
	}
	cfg.RegistryConfig = c.String("registry-config")
	cfg.RegistryKeys = c.String("docker-config")
	cfg.AddressProgram = c.String("address-program")
	cfg.ManageFirewall = c.Bool("manage-firewall")
	cfg.LocalAPI = c.Bool("local-api")
	cfg.SeccompDir = c.String("seccomp-dir")
	cfg.ForbidUpgrades = c.Bool("forbid-upgrades")
	cfg.PodLimit = c.Int64("max-pods")
	if cfg.PodLimit == 0 {
		return cfg, &agent.UsageError{Text: "--max-pods must be at least 1", Hint: `to keep Pods off a node, use "skein node cordon"`}
	}
	cfg.ImageGC = imagegc.Policy{
		High: c.Float64("image-gc-high") / 100, Low: c.Float64("image-gc-low") / 100,
		MaxAge: c.Duration("image-max-age"), MinAge: c.Duration("image-min-age"),
	}
	if r := cfg.ImageGC; r.High <= 0 || r.High > 1 || r.Low <= 0 || r.Low > r.High {
		return cfg, &agent.UsageError{Text: "--image-gc-low and --image-gc-high must be percentages, and --image-gc-low must not exceed --image-gc-high"}
	}
	cfg.LogRetention = c.Duration("log-retention")
	cfg.LogDiskShare = c.Float64("log-disk-percent") / 100
	if cfg.LogRetention < 0 || !(cfg.LogDiskShare > 0 && cfg.LogDiskShare <= 0.5) {
		return cfg, &agent.UsageError{Text: "--log-retention must not be negative, and --log-disk-percent must be above 0 and at most 50"}
	}
	if socket := c.String("way-out"); socket != "" {
		cfg.RegistryDial = lab.Egress(socket)
	} else {
		cfg.PublicCA = true
	}
	if format != "" {
		n, err := strconv.ParseUint(format, 10, 32)
		if err != nil {
			return cfg, fmt.Errorf("this binary was built with the invalid stored format %q", format)
		}
		cfg.Format = uint32(n)
	}
	if cfg.PodCIDR, err = addressRange(c, "pod-cidr"); err != nil {
		return cfg, err
	}
	if cfg.ServiceCIDR, err = addressRange(c, "service-cidr"); err != nil {
		return cfg, err
	}
	if !c.Bool("allow-cidr-overlap") {
		cfg.HostNetworks = overlay.HostNetworks
	}
	if cfg.Listen, err = address("listen", c.String("listen")); err != nil {
		return cfg, err
	}
	if c.String("advertise") != "" {
		if cfg.Advertise, err = address("advertise", c.String("advertise")); err != nil {
			return cfg, err
		}
	}
	for _, text := range c.StringSlice("label") {
		k, v, ok := strings.Cut(text, "=")
		if !ok || k == "" {
			return cfg, &agent.UsageError{Text: fmt.Sprintf("--label %q: must be KEY=VALUE", text)}
		}
		cfg.Labels[k] = v
	}
	if cfg.Token, err = token(c); err != nil && (agent.Joined(cfg) || cfg.Init) {
		err = nil // the token file may be deleted after joining, and the first node has none
	}
	return cfg, err
}

// announce prints the join instructions. Under systemd it prints a short message instead, because
// the instructions contain a token and other users may be able to read the journal.
func announce(text string) {
	if os.Getenv("JOURNAL_STREAM") != "" {
		text = `Created a new cluster. To add nodes, run "skein token create".`
	}
	fmt.Println(text)
}

func token(c *cli.Context) (string, error) {
	if c.String("token-file") == "" {
		return c.String("token"), nil
	}
	text, err := os.ReadFile(c.String("token-file"))
	if err != nil {
		return "", &agent.UsageError{Text: "--token-file: " + err.Error()}
	}
	return strings.TrimSpace(string(text)), nil
}

// address parses IP:PORT. The port is optional.
func address(flag, text string) (netip.AddrPort, error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(addr, agent.DefaultPort), nil
	}
	addr, err := netip.ParseAddrPort(text)
	if err == nil {
		return addr, nil
	}
	if host, port, serr := net.SplitHostPort(text); serr == nil && host == "" {
		return netip.ParseAddrPort("0.0.0.0:" + port)
	}
	return addr, &agent.UsageError{Text: fmt.Sprintf("--%s %q: must be IP:PORT, such as 192.0.2.10:7373", flag, text)}
}

// addressRange parses a flag in CIDR notation. It returns the zero value if the flag is empty.
func addressRange(c *cli.Context, flag string) (netip.Prefix, error) {
	var p netip.Prefix
	if err := p.UnmarshalText([]byte(c.String(flag))); err != nil {
		return p, &agent.UsageError{Text: fmt.Sprintf("--%s %q: must be one IPv4 range, such as 172.28.0.0/16", flag, c.String(flag))}
	}
	return p, nil
}

func logger(level, format string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, &agent.UsageError{Text: fmt.Sprintf("--log-level %q: must be debug, info, warn or error", level)}
	}
	opt := &slog.HandlerOptions{Level: l}
	switch format {
	case "json":
		return slog.New(slog.NewJSONHandler(os.Stderr, opt)), nil
	case "text":
		return slog.New(slog.NewTextHandler(os.Stderr, opt)), nil
	}
	return nil, &agent.UsageError{Text: fmt.Sprintf("--log-format %q: must be text or json", format)}
}

// applyConfigFile applies the settings of --config that no flag or environment variable overrides.
func applyConfigFile(c *cli.Context) error {
	path := c.String("config")
	if path == "" {
		return nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return &agent.UsageError{Text: "--config: " + err.Error()}
	}
	var settings map[string]any
	if err := yaml.Unmarshal(text, &settings); err != nil {
		return &agent.UsageError{Text: fmt.Sprintf("--config %s: %v", path, err)}
	}
	known := c.Command.Flags
	for name, value := range settings {
		if name == "config" || !slices.ContainsFunc(known, func(f cli.Flag) bool { return f.Names()[0] == name }) {
			return &agent.UsageError{Text: fmt.Sprintf("--config %s: unknown setting %q", path, name), Hint: `settings are named after the flags; see "skeind run --help"`}
		}
		if c.IsSet(name) {
			continue
		}
		list, ok := value.([]any)
		if !ok {
			list = []any{value}
		}
		for _, v := range list {
			if err := c.Set(name, fmt.Sprint(v)); err != nil {
				return &agent.UsageError{Text: fmt.Sprintf("--config %s: %s: %v", path, name, err)}
			}
		}
	}
	return nil
}
