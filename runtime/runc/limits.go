package runc

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// resources maps Docker's ulimit names to rlimit numbers.
var resources = map[string]int{
	"core": unix.RLIMIT_CORE, "cpu": unix.RLIMIT_CPU, "data": unix.RLIMIT_DATA, "fsize": unix.RLIMIT_FSIZE, "locks": unix.RLIMIT_LOCKS,
	"memlock": unix.RLIMIT_MEMLOCK, "msgqueue": unix.RLIMIT_MSGQUEUE, "nice": unix.RLIMIT_NICE, "nofile": unix.RLIMIT_NOFILE,
	"nproc": unix.RLIMIT_NPROC, "rss": unix.RLIMIT_RSS, "rtprio": unix.RLIMIT_RTPRIO, "rttime": unix.RLIMIT_RTTIME,
	"sigpending": unix.RLIMIT_SIGPENDING, "stack": unix.RLIMIT_STACK,
}

// UlimitNames returns the ulimit names that a Spec may use.
func UlimitNames() []string {
	out := make([]string, 0, len(resources))
	for name := range resources {
		out = append(out, name)
	}
	return out
}

// limits returns the highest rlimits that this process can grant, by name. These are the process's
// own hard limits, unless mayRaise is true. nofile is also capped by the kernel's fs.nr_open.
func limits(mayRaise bool) (map[string]uint64, error) {
	out := map[string]uint64{}
	for name, number := range resources {
		out[name] = container.Unlimited
		if mayRaise {
			continue
		}
		var current unix.Rlimit
		if err := unix.Getrlimit(number, &current); err != nil {
			return nil, fmt.Errorf("read rlimit %s: %w", name, err)
		}
		out[name] = current.Max
	}
	text, err := os.ReadFile("/proc/sys/fs/nr_open")
	if err != nil {
		return nil, err
	}
	nrOpen, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("read /proc/sys/fs/nr_open: %w", err)
	}
	out["nofile"] = min(out["nofile"], nrOpen)
	return out, nil
}

// checkUlimits rejects ulimits that are unknown or that this host cannot grant.
func checkUlimits(list []container.Ulimit, maximums map[string]uint64) error {
	for _, u := range list {
		maximum, known := maximums[u.Name]
		switch {
		case !known:
			return fmt.Errorf("unknown ulimit %q", u.Name)
		case u.Soft > u.Hard:
			return fmt.Errorf("ulimit %s: soft limit %d exceeds hard limit %d", u.Name, u.Soft, u.Hard)
		case u.Hard > maximum:
			return fmt.Errorf("ulimit %s of %s exceeds this node's hard limit of %s", u.Name, limitText(u.Hard), limitText(maximum))
		}
	}
	return nil
}

func limitText(n uint64) string {
	if n == container.Unlimited {
		return "unlimited"
	}
	return strconv.FormatUint(n, 10)
}

// makeRlimits returns the requested rlimits. The result always includes an open file limit. As in
// Docker, that limit defaults to about a million, or to the host's maximum if the maximum is lower.
func makeRlimits(list []container.Ulimit, files uint64) []specs.POSIXRlimit {
	out := []specs.POSIXRlimit{{Type: "RLIMIT_NOFILE", Hard: files, Soft: files}}
	for _, u := range list {
		r := specs.POSIXRlimit{Type: "RLIMIT_" + strings.ToUpper(u.Name), Hard: u.Hard, Soft: u.Soft}
		if u.Name == "nofile" {
			out[0] = r
			continue
		}
		out = append(out, r)
	}
	return out
}
