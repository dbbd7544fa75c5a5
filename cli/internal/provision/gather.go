package provision

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/cli/internal/sshshell"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/internal/protocol/hostinfo"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// parallel calls f for all items at once, and returns the errors in the order of the items.
func parallel[T any](items []T, f func(int, T) error) []error {
	errs := make([]error, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { errs[i] = f(i, item) })
	}
	wg.Wait()
	return slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}

// connect logs in to the hosts and gathers their facts. It returns the hosts for which that worked.
func (r *runner) connect(ctx context.Context, hosts []*host) ([]*host, []error) {
	var errs []error
	login := func(_ int, h *host) error { return h.failure(r.login(ctx, h)) }
	if r.ssh.Interactive { // one at a time, so that prompts do not mix
		for i, h := range hosts {
			if err := login(i, h); err != nil {
				errs = append(errs, err)
			}
		}
	} else {
		errs = parallel(hosts, login)
	}
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h.shell == nil })
	errs = append(errs, parallel(hosts, func(_ int, h *host) error { return h.failure(r.gatherFacts(ctx, h)) })...)
	return slices.DeleteFunc(hosts, func(h *host) bool { return h.work == "" }), errs
}

func (r *runner) openShell(ctx context.Context, h *host) (*sshshell.Shell, error) {
	if h.local {
		return sshshell.OpenLocal(ctx, r.ssh)
	}

	if r.ssh.Interactive { // a prompt would break a line that is redrawn
		r.done(h, "logging in")
	} else {
		r.status(h, "logging in")
	}
	return sshshell.Open(ctx, h.dest, r.ssh)
}

func (r *runner) login(ctx context.Context, h *host) error {
	h.local = sshshell.IsLocal(ctx, h.dest, r.ssh)
	shell, err := r.openShell(ctx, h)
	if err != nil {
		return err
	}
	if err := shell.BecomeRoot(ctx, r.passwordFor(ctx, h)); err != nil {
		shell.Close()
		return err
	}
	h.shell = shell
	return nil
}

func (r *runner) gatherFacts(ctx context.Context, h *host) error {
	r.status(h, "reading its configuration")
	if err := r.awaitCloudInit(ctx, h); err != nil {
		return err
	}

	start := r.session.Now()
	out, err := h.query(ctx, factsScript, nil)
	if err != nil {
		return fmt.Errorf("read its configuration: %w", err)
	}
	h.facts = parseFacts(out, start)
	if err := h.readFirewall(ctx); err != nil {
		return err
	}

	settings, err := h.readSettings(ctx)
	if err != nil {
		return err
	}
	h.settings = parseSettings(settings)
	h.skeind = h.program
	if !h.local {
		h.sshName = sshshell.HostName(ctx, h.dest, r.ssh)
		h.sshAddresses = lookup(ctx, h.sshName)
	}

	work := h.tmp + "/skein-" + rand.Text()
	if err := h.shell.AtExit("rm -rf " + sshshell.Quote(work)); err != nil {
		return err
	}
	h.work = work
	return nil
}

// lookup returns the IPv4 addresses of a name. It has none if only a jump host can resolve it.
func lookup(ctx context.Context, name string) []netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip4", name)
	for i, a := range addrs {
		addrs[i] = a.Unmap()
	}
	return addrs
}

// stagedPath returns the path of an uploaded file.
func (h *host) stagedPath(f *release.File) string { return h.work + "/skein" + string(f.Kind) }

// stage uploads the file that the host will install, if any, and unpacks its skeind.
func (r *runner) stage(ctx context.Context, h *host, rel *release.Release) error {
	f, err := selectFile(h, rel)
	if f == nil || err != nil || h.skeind != h.program {
		return nil // newPlan reports the error
	}
	in, err := os.Open(f.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	variables := map[string]string{"work": h.work, "file": h.stagedPath(f), "sum": f.SHA256}
	r.status(h, "uploading skein "+f.Version)
	if err := r.upload(ctx, h, sshshell.Assign(variables)+`mkdir -m 700 "$work"; cat >"$file"`, in, f.Size); err != nil {
		return fmt.Errorf("upload the package: %w", err)
	}
	r.status(h, "unpacking")
	out, err := h.run(ctx, `
		cd "$work"
		[ "$(sha256sum <"$file")" = "$sum  -" ] || { echo "checksum mismatch after the upload" >&2; exit 1; }
		case $file in
		*.deb) dpkg-deb --fsys-tarfile "$file" | tar -xO ./usr/bin/skeind ;;
		*) tar -xzOf "$file" --wildcards '*/bin/skeind' ;;
		esac >skeind
		chmod 700 skeind
		./skeind version`, variables)
	if err != nil {
		return clierr.Failed("check that the package is intact and built for "+h.arch(), "run skeind from the package: %s", err)
	}
	h.skeind = h.work + "/skeind"
	_, h.stagedFormat = parseVersionLine(out)
	return nil
}

// upload feeds a file to a script. A slow link may take any time, but it must not stall.
func (r *runner) upload(ctx context.Context, h *host, script string, in io.Reader, size int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(stallTimeout, func() { cancel(fmt.Errorf("no progress for %.0f minutes", stallTimeout.Minutes())) })
	defer stall.Stop()

	_, err := h.shell.Feed(ctx, script, io.TeeReader(in, &uploadProgress{runner: r, host: h, total: size, stall: stall}), size)
	return err
}

// stallTimeout leaves a slow link the time to empty ssh's buffer, which holds about 2 MB.
const stallTimeout = 5 * time.Minute

// uploadProgress counts the bytes written to it, and shows the percentage.
type uploadProgress struct {
	runner      *runner
	host        *host
	done, total int64
	stall       *time.Timer
}

func (u *uploadProgress) Write(p []byte) (int, error) {
	u.stall.Reset(stallTimeout)
	before := u.done * 100 / u.total
	u.done += int64(len(p))
	if percent := u.done * 100 / u.total; percent != before {
		u.runner.progress.UpdateLive(u.host.label, fmt.Sprintf("uploading %d%%", percent))
	}
	return len(p), nil
}

// inspect runs "skeind inspect" with the host's settings, overridden by extra.
func (h *host) inspect(ctx context.Context, extra map[string]string) error {
	settings := maps.Clone(h.settings)
	maps.Copy(settings, extra)
	delete(settings, settingToken) // the checks do not need it, and sudo may log the script

	const tooOld = 90 // it has no inspect command
	out, err := h.query(ctx, `
		for name in $(env | sed -n 's/^\(SKEIN_[A-Z0-9_]*\)=.*/\1/p'); do unset "$name"; done
		"$skeind" inspect --help >/dev/null 2>&1 || exit `+strconv.Itoa(tooOld)+"\n"+
		"set -a\n"+sshshell.Assign(settings)+`"$skeind" inspect --running="$running"`,
		map[string]string{"skeind": h.skeind, "running": strconv.FormatBool(h.running())})
	if exit, ok := errors.AsType[*sshshell.ExitError](err); ok && exit.Code == tooOld {
		return client.RefuseOld(compat.Check(compat.Node, "skein", 0))
	}
	if err != nil {
		return fmt.Errorf("check the host and its %s: %w", settingsFile, err)
	}
	report := new(hostinfo.Report)
	if err := json.Unmarshal([]byte(out), report); err != nil {
		return fmt.Errorf("decode the output of skeind inspect: %w", err)
	}
	h.report = report
	return nil
}

// runningVersion returns the version of the host's agent, which is not the installed one after a
// failed reload.
func (h *host) runningVersion(ctx context.Context) (string, error) {
	nodes, err := h.nodes(ctx) // "skein version" would report the leader's
	n, _ := findNode(nodes, h.nodeName())
	return n.version, err
}

// examine uploads skeind to a host if necessary, and inspects the host with it.
func (r *runner) examine(ctx context.Context, s *survey, h *host) error {
	if err := r.stage(ctx, h, s.release); err != nil {
		return err
	}
	if _, err := selectFile(h, s.release); err != nil {
		return nil //nolint:nilerr // newPlan reports the error
	}
	r.status(h, "checking")
	if err := h.inspect(ctx, nil); err != nil {
		return err
	}
	if h.member() == nil || !h.running() {
		return nil
	}
	h.agentVersion, _ = h.runningVersion(ctx) // an agent that does not respond is reported later
	return r.stage(ctx, h, s.release)
}

// rangeSettings returns the settings that select the ranges.
func rangeSettings(r hostinfo.Ranges) map[string]string {
	return map[string]string{settingPods: r.Pods.String(), settingServices: r.Services.String()}
}

// gather completes a survey of hosts whose facts are known. It returns the failures to do so.
func (r *runner) gather(ctx context.Context, s *survey) []error {
	errs := parallel(s.hosts, func(i int, h *host) error {
		if len(checkSystem(s.hosts, i, s.release)) > 0 {
			return nil
		}
		return h.failure(r.examine(ctx, s, h))
	})
	// Check the new hosts again, with the settings that they will have.
	ranges := s.targetRanges()
	extra := rangeSettings(ranges)
	maps.Copy(extra, s.Settings)
	errs = append(errs, parallel(s.hosts, func(_ int, h *host) error {
		if h.report == nil || h.member() != nil || h.report.Ranges == ranges && len(s.Settings) == 0 {
			return nil
		}
		return h.failure(h.inspect(ctx, extra))
	})...)

	hosts := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return h.report == nil })
	s.nodes = clusterNodes(ctx, hosts)
	s.operation = s.activeOperation(ctx)
	s.classes = clusterClasses(ctx, hosts)
	n := network{hosts: hosts, nodes: s.nodes, within: s.Network}
	if len(hosts) < 2 || !slices.ContainsFunc(hosts, func(h *host) bool { return h.member() == nil }) {
		return errs
	}
	// The second round is for hosts that were too slow for the first.
	for _, duration := range []time.Duration{1500 * time.Millisecond, 5 * time.Second} {
		if failed := r.probe(ctx, n, duration); len(failed) > 0 {
			return append(errs, failed...)
		}
		if n.works() {
			break
		}
	}
	return errs
}

// clusterNodes returns the nodes of the first member's cluster, or none if no member responds.
func clusterNodes(ctx context.Context, hosts []*host) []node {
	var ca string
	for _, h := range hosts {
		m := h.member()
		if m == nil || m.Removed {
			continue
		}

		ca = cmp.Or(ca, string(m.CA))
		if ca != string(m.CA) || h.agentVersion == "" {
			continue
		}
		// Without a leader, the list may be incomplete.
		if nodes, err := h.nodes(ctx); err == nil && slices.ContainsFunc(nodes, func(n node) bool { return n.leader }) {
			return nodes
		}
	}
	return nil
}

// activeOperation asks the cluster whether it is upgrading or rebooting its nodes, if a member needs
// an upgrade. The result is empty if there is no answer.
func (s *survey) activeOperation(ctx context.Context) string {
	i := slices.IndexFunc(s.hosts, func(h *host) bool {
		file, _ := selectFile(h, s.release) // newPlan reports the error
		return h.member() != nil && file != nil
	})
	if i < 0 {
		return ""
	}
	c := contextOf(s.contexts, s.hosts[i].member().CA)
	if c == nil {
		return ""
	}
	cluster, err := client.Dial(client.Target{ClientContext: c}, "skein cluster up", client.RequestTimeout(apiTimeout))
	if err != nil {
		return ""
	}
	resp, err := cluster.GetOperation(ctx, &skeinv1.GetOperationRequest{})
	if err != nil || !resp.GetOperation().GetActive() {
		return ""
	}
	return strings.ToLower(resp.GetOperation().GetType())
}

// probe makes the hosts exchange test packets, and records those that arrive.
func (r *runner) probe(ctx context.Context, n network, duration time.Duration) []error {
	id := rand.Text()
	return parallel(n.hosts, func(i int, h *host) error {
		r.status(h, "testing which addresses reach each other")
		request, err := json.Marshal(hostinfo.Probe{ID: id, Self: i, Port: h.report.Listen.Port(), Targets: n.targets(i), Duration: duration})
		if err != nil {
			return err
		}
		out, err := h.query(ctx, `printf %s "$request" | "$skeind" probe`, map[string]string{"skeind": h.skeind, "request": string(request)})
		var arrivals []hostinfo.Arrival
		if err == nil {
			err = json.Unmarshal([]byte(out), &arrivals)
		}
		if err != nil {
			return h.failure(fmt.Errorf("test the network: %w", err))
		}
		h.arrivals = append(h.arrivals, arrivals...)
		return nil
	})
}
