package site

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	minPoll = 25 * time.Millisecond
	maxPoll = 500 * time.Millisecond
	// briefLookup is the timeout for DNS lookups and connections whose results are only used for
	// hints.
	briefLookup = time.Second
	// briefWait limits the wait for a certificate order that is likely to fail because of DNS. The
	// order still gets some time, because the CA may see different DNS records than this computer
	// does. briefWait also limits the wait in Announce.
	briefWait = 5 * time.Second
)

// poll checks sites repeatedly until no check is pending. limit returns how long to wait for a
// given pending check. poll returns the last response.
func poll(ctx context.Context, w *wait.Waiter, req *skeinv1.CheckSitesRequest,
	limit func(*skeinv1.CheckSitesResponse, *skeinv1.SiteReport, *skeinv1.SiteCheck) time.Duration,
) (*skeinv1.CheckSitesResponse, error) {
	start := w.Session.Now()
	subject := resource.FormatRef(req.GetIngresses()[0])
	defer w.Progress.Done(subject, "")
	for delay := minPoll; ; delay = min(delay*5/4, maxPoll) {
		resp, err := checkSites(ctx, w.Session, req)
		elapsed := w.Session.Now().Sub(start)
		waiting := err != nil && client.IsTransient(err) && elapsed < min(briefWait, w.Timeout)
		for _, report := range resp.GetSites() {
			if cause := worst(report.GetChecks()); cause.GetResult() == pending && elapsed < min(limit(resp, report, cause), w.Timeout) {
				if !waiting && elapsed > time.Second {
					w.Progress.Update(subject, "", report.GetUrl()+": "+cause.GetSummary())
				}
				waiting = true
			}
		}
		if !waiting || w.Disabled {
			return resp, err
		}
		if !client.Sleep(ctx, delay) {
			return nil, &clierr.Failure{
				Message: "stopped waiting for " + subject + "; the change continues in the background",
				Hint:    "skein explain " + subject, Code: clierr.ExitCanceled,
			}
		}
	}
}

// Await waits until the routers serve the given hosts of an Ingress, and writes their URLs to out.
// A missing certificate is not an error if the cause is that the name does not point to the cluster
// yet.
func Await(ctx context.Context, w *wait.Waiter, out io.Writer, ref *skeinv1.ObjectRef, hosts []string) error {
	return newProber().await(ctx, w, out, &skeinv1.CheckSitesRequest{Ingresses: []*skeinv1.ObjectRef{ref}, Hosts: hosts})
}

func (p *prober) await(ctx context.Context, w *wait.Waiter, out io.Writer, req *skeinv1.CheckSitesRequest) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	lookups, cancel := context.WithCancel(ctx)
	defer cancel()
	resolved := map[string]func() resolution{}
	// A host in a managed zone is not looked up, because the resolver could cache that it does not exist.
	startLookups := func(resp *skeinv1.CheckSitesResponse) {
		for _, report := range resp.GetSites() {
			if host := report.GetHost(); resolved[host] == nil && report.GetDnsZone() == "" && slices.Contains(req.GetHosts(), host) {
				resolve := sync.OnceValue(func() resolution { return p.resolveBriefly(lookups, host) })
				resolved[host] = resolve
				wg.Go(func() { resolve() })
			}
		}
	}
	forwarded := map[string][]netip.Addr{}
	dns := func(resp *skeinv1.CheckSitesResponse, report *skeinv1.SiteReport) *skeinv1.SiteCheck {
		resolve := resolved[report.GetHost()]
		if resolve == nil {
			return nil
		}
		r := resolve()
		r.forwarded = forwarded[report.GetHost()]
		r.report = report
		r.cluster = resp
		if !isName(report.GetHost()) {
			return &skeinv1.SiteCheck{Result: ok, Hint: r.recordHint()}
		}
		return r.check()
	}
	awaitsDNS := func(resp *skeinv1.CheckSitesResponse, report *skeinv1.SiteReport, cause *skeinv1.SiteCheck) bool {
		return report.GetAcme() && !report.GetDnsChallenge() && cause.GetAbout() == "certificate" && dns(resp, report).GetResult() == problem
	}
	resp, err := poll(ctx, w, req, func(resp *skeinv1.CheckSitesResponse, report *skeinv1.SiteReport, cause *skeinv1.SiteCheck) time.Duration {
		startLookups(resp)
		if awaitsDNS(resp, report, cause) {
			return briefWait
		}
		return w.Timeout
	})
	if err != nil {
		return err
	}
	startLookups(resp)
	wg.Wait()
	// An unknown address may be a node's public address, or a NAT gateway's.
	probes, cancel := context.WithTimeout(ctx, briefLookup)
	defer cancel()
	for _, report := range resp.GetSites() {
		if resolve := resolved[report.GetHost()]; resolve != nil && worst(report.GetChecks()).GetResult() < pending {
			r := resolution{cluster: resp}
			forwarded[report.GetHost()] = slices.DeleteFunc(r.unknownAddrs(resolve().local), func(addr netip.Addr) bool {
				return !p.presentsCertificate(probes, report, addr)
			})
		}
	}
	s := w.Session
	var failures []error
	for _, report := range resp.GetSites() {
		url := report.GetUrl()
		cause := worst(report.GetChecks())
		deferred := cause.GetResult() >= pending && awaitsDNS(resp, report, cause)
		if cause.GetResult() >= pending && !deferred && !w.Disabled {
			failures = append(failures, failure(report, cause))
			continue
		}
		fmt.Fprintln(out, textutil.Sanitize(url))
		for _, check := range append([]*skeinv1.SiteCheck{dns(resp, report)}, report.GetChecks()...) {
			if check.GetAbout() == "record" && check.GetResult() == ok {
				fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(check.GetSummary()))
			}
			if check.GetResult() == warning || check.GetResult() == problem && !(deferred && check == cause) {
				s.Warn([]string{report.GetHost() + ": " + check.GetSummary()})
			} else if check.GetAbout() != "" {
				continue
			}
			if check.GetHint() != "" {
				fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(s.QualifyHint(check.GetHint())))
			}
		}
		if deferred {
			s.Warn([]string{fmt.Sprintf(`%[1]s has no certificate yet; a certificate is ordered automatically once the name points to the `+
				`cluster; run "skein explain %[2]s" to see the progress`, report.GetHost(), textutil.ShellQuote(url))})
		}
	}
	if len(failures) == 0 && slices.ContainsFunc(resp.GetSites(), (*skeinv1.SiteReport).GetLocalCa) {
		fmt.Fprintf(s.Stderr, "note: %s\n", s.Qualify("the certificate is from the cluster's local CA; "+trustHint))
	}
	return clierr.Join(failures)
}

func (p *prober) resolveBriefly(ctx context.Context, host string) (r resolution) {
	ctx, cancel := context.WithTimeout(ctx, briefLookup)
	defer cancel()
	if isName(host) {
		r.local, r.err = p.lookup(ctx, host)
	}
	return r
}

// failure returns the error for a site that does not work, although its Ingress is stored.
func failure(report *skeinv1.SiteReport, cause *skeinv1.SiteCheck) error {
	f := &clierr.Failure{
		Message: strings.TrimSuffix(state(report.GetUrl(), cause), "."), Code: clierr.ExitNotConverged,
		Hint: cmp.Or(cause.GetHint(), "skein explain "+textutil.ShellQuote(report.GetUrl())),
	}
	if cause.GetResult() == problem {
		f.Code = clierr.ExitFailed
	}
	return f
}

// maxAnnounced is the number of Ingresses whose URLs Announce prints.
const maxAnnounced = 20

// Announce prints the URLs of the Ingresses among objects, after a brief wait for the routers. It
// does not wait for certificates from a public CA. For a site that cannot work it prints a warning.
// It never fails, because the objects are already stored.
func Announce(ctx context.Context, w *wait.Waiter, objects []*skeinv1.Applied) {
	var refs []*skeinv1.ObjectRef
	for _, applied := range objects {
		if applied.GetObject().GetKind() == "ingress" {
			refs = append(refs, applied.GetObject())
		}
	}
	if len(refs) == 0 || w.Disabled || ctx.Err() != nil {
		return
	}
	req := &skeinv1.CheckSitesRequest{Ingresses: refs[:min(len(refs), maxAnnounced)], Pages: true}
	resp, err := poll(ctx, w, req, func(_ *skeinv1.CheckSitesResponse, report *skeinv1.SiteReport, cause *skeinv1.SiteCheck) time.Duration {
		if report.GetAcme() && cause.GetAbout() == "certificate" {
			return 0
		}
		return briefWait
	})
	if err != nil {
		w.Session.Warn([]string{"could not check the Ingresses: " + clierr.From(err).Message})
		return
	}
	var lines []string
	for _, report := range resp.GetSites() {
		line := "serving " + report.GetUrl()
		cause := obstacleOf(report)
		if cause != nil {
			line = strings.TrimSuffix(state(report.GetUrl(), cause), ".")
		}
		omitted := cause == nil && w.OmitReady
		if omitted || slices.Contains(lines, line) {
			continue
		}

		lines = append(lines, line)
		if cause.GetResult() != problem {
			w.Progress.Update("ingress", w.Session.Qualify(line), "")
			continue
		}
		w.Session.Warn([]string{line})
		hint := cmp.Or(cause.GetHint(), "skein explain "+textutil.ShellQuote(report.GetUrl()))
		fmt.Fprintf(w.Session.Stderr, "hint: %s\n", textutil.Sanitize(w.Session.QualifyHint(hint)))
	}
	hasOthers := resp.GetOmitted() > 0 || len(refs) > maxAnnounced
	if hasOthers && !w.OmitReady {
		w.Progress.Update("ingress", w.Session.Qualify(`run "skein get ingresses" to list the other hosts`), "")
	}
}

// obstacleOf returns the check because of which a site is not known to be serving, or nil.
func obstacleOf(report *skeinv1.SiteReport) *skeinv1.SiteCheck {
	return worst(slices.DeleteFunc(slices.Clone(report.GetChecks()), func(check *skeinv1.SiteCheck) bool {
		return check.GetResult() < pending && check.GetAbout() != "page"
	}))
}
