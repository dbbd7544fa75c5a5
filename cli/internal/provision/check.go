package provision

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/internal/protocol/buildversion"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const (
	// minFreeBytes is enough to unpack and install a package, and to start with a few images.
	minFreeBytes = 1 << 30
	// maxClockOffset is well below the five minutes by which certificates are backdated.
	maxClockOffset = time.Minute
)

// selectFile returns the file to install on a host, or nil if the host keeps its installation. The
// release is nil if there is no package.
func selectFile(h *host, r *release.Release) (*release.File, error) {
	if r == nil {
		if h.program == "" {
			return nil, h.failure(release.ErrNotFound)
		}
		return nil, nil
	}
	for _, v := range []string{h.version, h.agentVersion} {
		if order, ok := buildversion.Compare(r.Version, v); ok && order < 0 {
			return nil, downgrade(h, v, r)
		}
	}
	if h.stagedFormat != 0 && h.stagedFormat < h.format { // for versions that have no order
		return nil, downgrade(h, h.version, r)
	}
	current := h.version == r.Version && !h.unfinished && cmp.Or(h.agentVersion, r.Version) == r.Version
	for _, kind := range h.kinds() {
		f, ok := r.Find(kind, h.arch())
		if !ok {
			continue
		}
		// Builds from a modified checkout differ only in their checksums.
		version, sum, _ := strings.Cut(h.installed, " ")
		_, numbered := buildversion.Compare(r.Version, "v0.0.0")
		if rebuilt := version == r.Version && sum != f.SHA256 && (!numbered || strings.HasSuffix(version, "-dirty")); current && !rebuilt {
			return nil, nil
		}
		return &f, nil
	}
	if current {
		return nil, nil
	}
	var have []string
	for _, f := range r.Files {
		have = append(have, string(f.Kind)+" for "+f.Arch)
	}
	return nil, h.problem(`pass --package with a directory that has a file for every host; "make package" builds both kinds for both architectures`,
		"the host needs a %s file for the architecture %s, but the package has only: %s", h.kinds()[0], h.arch(), strings.Join(have, ", "))
}

func downgrade(h *host, installed string, r *release.Release) error {
	return h.problem("pass --package with that version or a newer one", "skein %s is installed, and %s would be a downgrade", installed, r.Version)
}

// checkSystem returns the problems that keep skeind from being uploaded to hosts[i] and run there.
func checkSystem(hosts []*host, i int, r *release.Release) []error {
	h := hosts[i]
	if k := slices.IndexFunc(hosts, func(other *host) bool { return other.id == h.id }); k < i {
		return []error{h.problem("list each host once", "this is the same host as %s", hosts[k].label)}
	}
	if h.os != "Linux" || h.arch() == "" {
		return []error{h.problem("use a Linux host with an amd64 or arm64 processor", "nodes do not support %s on the architecture %s", h.os, h.machine)}
	}
	var errs []error
	if !h.systemd {
		errs = append(errs, h.problem(`install skein on it by hand, and run "skeind run" from its service manager`, "the host does not run systemd"))
	}
	file, err := selectFile(h, r)
	if err != nil {
		return append(errs, err)
	}
	if file == nil {
		return errs
	}
	if len(h.missing) > 0 {
		errs = append(errs, h.problem("install what is missing with the host's package manager", "the installation needs %s", strings.Join(h.missing, ", ")))
	}
	for _, dir := range slices.Sorted(maps.Keys(h.free)) {
		if h.free[dir] < minFreeBytes {
			return append(errs, diskFull(h, dir, h.free[dir]))
		}
	}
	return errs
}

func diskFull(h *host, dir string, free int64) error {
	return h.problem("delete files or enlarge the disk", "not enough disk space: %s has %s free, and skein needs %s", dir, bytesize.BinaryWithUnit(free), bytesize.BinaryWithUnit(minFreeBytes))
}

// checkClocks compares each host's clock with the median of all clocks, including this computer's.
func checkClocks(hosts []*host) []error {
	offsets := []time.Duration{0}
	for _, h := range hosts {
		offsets = append(offsets, h.clockOffset)
	}
	slices.Sort(offsets)
	low, high := offsets[(len(offsets)-1)/2], offsets[len(offsets)/2]
	median := low
	if high.Abs() < low.Abs() {
		median = high
	}
	var errs []error
	for _, h := range hosts {
		if offset := h.clockOffset - median; offset.Abs() > maxClockOffset {
			errs = append(errs, h.problem(`run "timedatectl set-ntp true" on it`, "its clock is off by %s", offset.Abs()))
		}
	}
	return errs
}

var invalidInName = regexp.MustCompile(`[^a-z0-9]+`)

// nodeName returns the name that the host has or will have in the cluster. It is empty if no valid
// name can be derived from the host name.
func (h *host) nodeName() string {
	if m := h.member(); m != nil {
		return m.Name
	}
	name := h.settings[settingName]
	if h.report != nil {
		name = h.report.Name
	}
	if name != "" {
		return name
	}
	var labels []string
	for label := range strings.SplitSeq(strings.ToLower(h.hostname), ".") {
		label = strings.Trim(invalidInName.ReplaceAllString(label, "-"), "-")
		if label != "" {
			labels = append(labels, label)
		}
	}
	name = strings.Join(labels, ".")
	return strings.TrimRight(name[:min(len(name), 63)], "-.")
}

const fixName = `run "hostnamectl set-hostname NAME" on it, or set ` + settingName + " in its " + settingsFile

func checkNames(hosts []*host) []error {
	var errs []error
	for i, h := range hosts {
		name := h.nodeName()
		k := slices.IndexFunc(hosts, func(other *host) bool { return other.nodeName() == name })
		switch other := hosts[k]; {
		case name == "":
			errs = append(errs, h.problem(fixName, "the host name %q cannot be used as a node name", h.hostname))
		case k < i && other.id != h.id:
			if h.member() != nil { // a member cannot be renamed
				h, other = other, h
			}
			errs = append(errs, h.problem(fixName, "it has the same name as %s, %q, but node names must be unique", other.label, name))
		}
	}
	return errs
}

// checkReport returns the problems that "skeind inspect" found on a host.
func checkReport(h *host) []error {
	if m := h.member(); m != nil && m.Removed {
		return []error{removedProblem(h)}
	}
	var errs []error
	for _, f := range h.report.Problems {
		errs = append(errs, h.problem(f.Fix, "%s", f.Problem))
	}
	if h.member() != nil {
		return errs
	}
	if h.active() {
		errs = append(errs, h.problem("move the agent's flags from its systemd unit to "+settingsFile+`; if its data was deleted, run "systemctl stop skein" on it`,
			"an agent is running, but %s has no node identity", h.report.DataDir))
	}
	if h.report.FreeBytes < minFreeBytes {
		errs = append(errs, diskFull(h, h.report.DataDir, h.report.FreeBytes))
	}
	return errs
}

func removedProblem(h *host) error {
	return h.problem(`run "skein cluster rm `+h.label+`" to delete its old state, and try again`, "node %s was removed from its cluster", h.nodeName())
}
