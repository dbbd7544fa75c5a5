package site

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/text/printable"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An Explanation describes why a URL or the hosts of an Ingress do or do not work. Its JSON fields
// are a superset of those of other explanations.
type Explanation struct {
	Object   string    `json:"object"`
	State    string    `json:"state"`
	Result   string    `json:"result"` // the worst of the findings
	Findings []Finding `json:"matters"`
	Missing  string    `json:"missing,omitempty"`

	states map[string]string // by URL
}

// A Finding is the result of one check.
type Finding struct {
	URL    string    `json:"url"`
	About  string    `json:"about"`
	At     time.Time `json:"at"`
	Result string    `json:"result"` // ok, warning, pending or problem
	Title  string    `json:"title"`
	Lines  []string  `json:"lines,omitempty"`
	Hint   string    `json:"hint,omitempty"`
}

// Explain checks the URL or the Ingress in req. object is the name that the explanation uses for
// it.
func Explain(ctx context.Context, s *cmdutil.Session, object string, req *skeinv1.CheckSitesRequest) (*Explanation, error) {
	req.Thorough = true
	resp, err := checkSites(ctx, s, req)
	if err != nil {
		return nil, err
	}
	s.WarnStale(resp.GetAgeMs(), resp.GetNote())
	e := newProber().explain(ctx, resp, s.Now(), sync.OnceValue(func() *skeinv1.CheckSitesResponse {
		again, _ := checkSites(ctx, s, req) // on error, the explanation only lacks a detail
		return again
	}))
	e.Object = object
	return e, ctx.Err()
}

// explain combines the cluster's reports with checks from this computer. recheck fetches the
// reports again, and is called after a test request has failed.
func (p *prober) explain(ctx context.Context, resp *skeinv1.CheckSitesResponse, now time.Time, recheck func() *skeinv1.CheckSitesResponse) *Explanation {
	checks := make([][]*skeinv1.SiteCheck, len(resp.GetSites()))
	var wg sync.WaitGroup
	for i, report := range resp.GetSites() {
		wg.Go(func() {
			checks[i] = p.complete(ctx, resp, report)
			last := len(checks[i]) - 1
			if worst(report.GetChecks()).GetResult() < pending && last >= 0 && checks[i][last].GetAbout() == "request" &&
				checks[i][last].GetResult() == problem {
				checks[i] = withTraffic(checks[i], report.GetUrl(), recheck())
			}
		})
	}
	wg.Wait()
	e := &Explanation{Findings: []Finding{}, states: map[string]string{}}
	overall := worst(slices.Concat(checks...))
	for i, report := range resp.GetSites() {
		url := report.GetUrl()
		cause := worst(checks[i])
		e.states[url] = summarize(url, checks[i])
		if cause == overall {
			e.State = e.states[url]
			e.Result = resultName(cause)
		}
		for _, c := range checks[i] {
			e.Findings = append(e.Findings, Finding{
				URL: url, About: c.GetAbout(), At: now, Result: resultName(c), Title: c.GetSummary(), Lines: c.GetDetails(), Hint: c.GetHint(),
			})
		}
	}
	if n := resp.GetOmitted(); n > 0 {
		e.Missing = fmt.Sprintf(`Hosts not checked: %d. Run "skein explain URL" for each of them.`, n)
	}
	return e
}

// withTraffic adds to checks the errors and redirects that the routers have recently observed. They
// explain why a test request failed although the configuration is correct. The test request must be
// the last item of checks.
func withTraffic(checks []*skeinv1.SiteCheck, url string, resp *skeinv1.CheckSitesResponse) []*skeinv1.SiteCheck {
	for _, report := range resp.GetSites() {
		for _, check := range report.GetChecks() {
			if about := check.GetAbout(); report.GetUrl() == url && (about == "errors" || about == "redirects") {
				check.Result = problem
				checks = slices.DeleteFunc(checks, func(c *skeinv1.SiteCheck) bool { return c.GetAbout() == about })
				checks = slices.Insert(checks, len(checks)-1, check)
			}
		}
	}
	return checks
}

// summarize is like state, but if the worst check is about DNS, it also mentions a problem in the
// cluster.
func summarize(url string, checks []*skeinv1.SiteCheck) string {
	cause := worst(checks)
	text := state(url, cause)
	if cause.GetAbout() == "dns" {
		if other := worst(checks[1:]); other.GetResult() == problem && other.GetAbout() != "request" {
			text += " Also, " + other.GetSummary() + "."
		}
	}
	return text
}

func resultName(c *skeinv1.SiteCheck) string {
	return strings.ToLower(strings.TrimPrefix(c.GetResult().String(), "RESULT_"))
}

// state summarizes a site in one sentence.
func state(url string, cause *skeinv1.SiteCheck) string {
	switch cause.GetResult() {
	case problem:
		return url + " does not work: " + cause.GetSummary() + "."
	case pending:
		return url + " is not ready yet: " + cause.GetSummary() + "."
	case warning:
		return url + " may have a problem: " + cause.GetSummary() + "."
	}
	return url + " works."
}

// String formats the explanation for display. Details may come from other servers, so all text is
// escaped.
func (e *Explanation) String() string {
	var b strings.Builder
	for i, f := range e.Findings {
		if i == 0 || f.URL != e.Findings[i-1].URL {
			if i > 0 {
				b.WriteByte('\n')
			}
			b.WriteString(printable.Escape(e.states[f.URL]) + "\n\n")
		}
		fmt.Fprintf(&b, "%-8s %s: %s\n", f.Result, f.About, printable.Escape(f.Title))
		for _, line := range f.Lines {
			fmt.Fprintf(&b, "%-8s %s\n", "", printable.Escape(line))
		}
		if f.Hint != "" {
			fmt.Fprintf(&b, "%-8s hint: %s\n", "", printable.Escape(f.Hint))
		}
	}
	if e.Missing != "" {
		b.WriteString("\n" + e.Missing + "\n")
	}
	return b.String()
}

// JSON returns the explanation as indented JSON.
func (e *Explanation) JSON() ([]byte, error) { return json.MarshalIndent(e, "", "  ") }
