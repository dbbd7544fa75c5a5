// Package provision installs, upgrades and removes nodes over SSH.
//
// [Up] has three stages. It gathers facts about every host, without changing any: first with a
// shell script, and then with the package's own skeind, which it runs from a temporary directory.
// The pure function newPlan turns the facts into either a plan or a list of problems. Finally, Up
// carries out the plan. It repairs an interrupted run, and needs only one record of it: see
// [mirrorChoice].
package provision

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/cli/internal/sshshell"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	"github.com/skein-dev/skein/internal/protocol/hostinfo"
)

// A host is a server on the command line, and what is known about it.
type host struct {
	label string // as the user typed it
	facts
	sshName      string       // the name or address that ssh connects to
	sshAddresses []netip.Addr // the IPv4 addresses of sshName
	settings     map[string]string
	firewall     firewall

	report       *hostinfo.Report // nil until the host is inspected
	agentVersion string           // empty if no agent responds
	stagedFormat int              // the stored format of the uploaded package
	arrivals     []hostinfo.Arrival

	dest   sshshell.Destination
	local  bool // it is this computer, which has no sshName
	shell  *sshshell.Shell
	work   string // the temporary directory
	skeind string // the program that inspects the host
}

// facts are the output of facts.sh.
type facts struct {
	id, os, machine, hostname string
	clockOffset               time.Duration // from this computer's clock
	tmp                       string
	free                      map[string]int64 // bytes, by directory
	missing                   []string         // programs that the installation needs
	dpkg, systemd             bool

	program    string // the path of the installed skeind, or ""
	version    string
	format     int
	unfinished bool   // dpkg was interrupted
	installed  string // "VERSION SHA256" of the package that Up last installed
	service    string // as "systemctl is-active" prints it
	enabled    bool

	mirrorChoice mirrorChoice
}

//go:embed facts.sh
var factsScript string

// parseLines groups the values of KEY=VALUE lines by key.
func parseLines(text string) map[string][]string {
	all := map[string][]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		all[key] = append(all[key], value)
	}
	return all
}

// parseFacts parses the output of facts.sh, which started at now.
func parseFacts(text string, now time.Time) facts {
	all := parseLines(text)
	one := func(key string) string { return cmp.Or(all[key]...) }
	f := facts{
		id: one("id"), os: one("os"), machine: one("machine"), hostname: one("hostname"), tmp: one("tmp"), free: map[string]int64{},
		missing: all["missing"], dpkg: one("dpkg") != "", systemd: one("systemd") != "",
		program: one("program"), unfinished: one("unfinished") != "", installed: one("installed"), service: one("service"), enabled: one("enabled") == "enabled",
		mirrorChoice: mirrorChoice(one("mirror-default")),
	}
	f.version, f.format = parseVersionLine(one("version"))
	if seconds, err := strconv.ParseInt(one("time"), 10, 64); err == nil {
		f.clockOffset = time.Unix(seconds, 0).Sub(now).Round(time.Second)
	}
	for _, line := range all["free"] {
		amount, dir, _ := strings.Cut(line, " ")
		if kib, err := strconv.ParseInt(amount, 10, 64); err == nil {
			f.free[dir] = kib << 10
		}
	}
	return f
}

var versionLine = regexp.MustCompile(`^skeind (\S+)(?:.* format (\d+))?`)

// parseVersionLine parses the output of "skeind version".
func parseVersionLine(line string) (version string, format int) {
	m := versionLine.FindStringSubmatch(line)
	if m == nil {
		return "", 0
	}
	format, _ = strconv.Atoi(m[2]) // 0 if it is absent
	return m[1], format
}

// arch returns the host's architecture as Go names it, or "" if skein does not support it.
func (f *facts) arch() string {
	return map[string]string{"x86_64": "amd64", "aarch64": "arm64", "arm64": "arm64"}[f.machine]
}

// kinds returns the kinds of file that the host can install, the preferred one first.
func (f *facts) kinds() []release.Kind {
	switch {
	case f.program == "/usr/bin/skeind":
		return []release.Kind{release.Deb}
	case f.program != "" || !f.dpkg:
		return []release.Kind{release.Archive}
	}
	return []release.Kind{release.Deb, release.Archive}
}

// active reports whether the agent has finished starting.
func (f *facts) active() bool { return f.service == "active" || f.service == "reloading" }

// running reports whether systemd has started the agent, which need not be ready.
func (f *facts) running() bool {
	return f.active() || f.service == "activating"
}

// member returns the host's identity in a cluster, or nil.
func (h *host) member() *hostinfo.Member {
	if h.report == nil {
		return nil
	}
	return h.report.Member
}

// problem returns a failure that names the host.
func (h *host) problem(fix, format string, args ...any) error {
	return clierr.Failed(fix, "%s: %s", h.label, fmt.Sprintf(format, args...))
}

// failure adds the host's name to err. It returns nil if err is nil.
func (h *host) failure(err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	f := clierr.From(err)
	return h.problem(f.Hint, "%s", strings.ReplaceAll(f.Message, "\n", "\n  "))
}

const (
	// scriptTimeout bounds a script that changes the host, such as one that waits for the agent.
	scriptTimeout = 15 * time.Minute
	// queryTimeout bounds a script that has no reason to take long.
	queryTimeout = 2 * time.Minute
)

// errNoResponse means that a script has timed out, which also ends the connection.
var errNoResponse = errors.New("the host did not respond")

func withDeadline(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w within %.0f minutes", errNoResponse, timeout.Minutes()))
}

// run runs a script on the host as root. The variables are assigned first, so their values need no
// quoting.
func (h *host) run(ctx context.Context, script string, variables map[string]string) (string, error) {
	ctx, cancel := withDeadline(ctx, scriptTimeout)
	defer cancel()
	return h.shell.Run(ctx, sshshell.Assign(variables)+script)
}

// query is like run, with a shorter deadline.
func (h *host) query(ctx context.Context, script string, variables map[string]string) (string, error) {
	ctx, cancel := withDeadline(ctx, queryTimeout)
	defer cancel()
	return h.run(ctx, script, variables)
}

// runSecret is like run, for a script whose variables or output can contain a token.
func (h *host) runSecret(ctx context.Context, timeout time.Duration, script string, variables map[string]string) (string, error) {
	ctx, cancel := withDeadline(ctx, timeout)
	defer cancel()
	return h.shell.RunSecret(ctx, script, variables)
}

// cli runs the host's own CLI against its agent. If result is not nil, cli decodes the JSON output
// into it.
func (h *host) cli(ctx context.Context, result any, args ...string) error {
	out, err := h.query(ctx, h.cliCommand(args...), nil)
	if err != nil || result == nil {
		return err
	}
	if err := json.Unmarshal([]byte(out), result); err != nil {
		return fmt.Errorf("decode the output of skein %s: %w", args[0], err)
	}
	return nil
}

// A token is the output of "skein token create".
type token struct{ ID, Token, CAPEM string }

func (h *host) createToken(ctx context.Context, flags ...string) (token, error) {
	var t token
	out, err := h.runSecret(ctx, queryTimeout, h.cliCommand(slices.Concat([]string{"token", "create", "-o", "json"}, flags)...), nil)
	if err == nil {
		err = json.Unmarshal([]byte(out), &t)
	}
	return t, err
}

func (h *host) cliCommand(args ...string) string {
	words := slices.Concat([]string{path.Join(path.Dir(h.program), "skein"), "--socket", h.report.Socket}, args)
	for i, word := range words {
		words[i] = sshshell.Quote(word)
	}
	return "env -i " + strings.Join(words, " ") // the login's SKEIN_ variables may name another cluster
}

// A node is a Node object of the cluster.
type node struct {
	name, key, version   string
	advertise            netip.AddrPort
	apiAddress           string
	ready, leader, voter bool
	localAPI             bool         // its running agent has closed the API to other machines
	login                string       // see annotationLogin
	sources              []netip.Addr // see annotationSources
}

// nodeList is the output of "skein get nodes -o json".
type nodeList struct {
	Items []struct {
		Metadata struct {
			Name        string
			Labels      map[string]string
			Annotations map[string]string
		}
		Status struct {
			NodeInfo   struct{ KubeletVersion string }
			Conditions []struct{ Type, Status string }
			Addresses  []struct{ Type string }
		}
	}
}

func (l nodeList) nodes() []node {
	var nodes []node
	for _, item := range l.Items {
		m := item.Metadata
		n := node{
			name: m.Name, key: m.Annotations["skein.dev/key"], version: item.Status.NodeInfo.KubeletVersion, apiAddress: m.Annotations[apiservers.Annotation],
			leader: m.Labels["skein.dev/leader"] == "true", voter: m.Labels["skein.dev/voter"] == "true",
			login: m.Annotations[annotationLogin], sources: parseSources(m.Annotations[annotationSources]),
		}
		n.advertise, _ = netip.ParseAddrPort(m.Annotations["skein.dev/advertise"]) // zero if it is unknown
		for _, c := range item.Status.Conditions {
			n.ready = n.ready || c.Type == "Ready" && c.Status == "True"
		}
		for _, a := range item.Status.Addresses {
			n.localAPI = n.localAPI || a.Type == "skein.dev/API"
		}
		nodes = append(nodes, n)
	}
	return nodes
}

func (h *host) nodes(ctx context.Context) ([]node, error) {
	var list nodeList
	err := h.cli(ctx, &list, "get", "nodes", "-o", "json", "--request-timeout", "10s")
	return list.nodes(), err
}

func findNode(nodes []node, name string) (node, bool) {
	i := slices.IndexFunc(nodes, func(n node) bool { return n.name == name })
	if i < 0 {
		return node{}, false
	}
	return nodes[i], true
}
