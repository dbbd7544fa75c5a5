package judge

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
)

// PageError describes an error of a site that the earlier version did not have, or returns "". A site
// that baseline lacks may reject the request, but must not fail. baseline may be nil.
func PageError(baseline *release.Inspection, page release.Page) string {
	if baseline == nil {
		baseline = &release.Inspection{}
	}
	if reason, _ := statusError(baseline, page); reason != "" {
		return reason
	}
	if failsCheck(baseline, page) {
		return DescribeCheck(baseline.Check, page)
	}
	return ""
}

// pageErrors returns the sites that respond with a new error status.
func (j *Judge) pageErrors(o Observation) (failing []failingCheck) {
	for _, page := range o.Pages {
		reason, status := statusError(&j.rules.Baseline, page)
		if reason == "" && j.rules.Moved {
			reason, status = loginError(&j.rules.Baseline, page)
		}
		if reason == "" {
			continue
		}

		c := failed(page.Service, reason)
		if len(failing) == 0 && !mayBeStarting(status) { // it may need the site that fails first
			c.expired = j.errors.read(o.Elapsed) >= j.rules.ErrorTime
		}
		failing = append(failing, c)
	}
	return failing
}

func statusError(baseline *release.Inspection, page release.Page) (reason string, status int) {
	allowed := clientError
	if before := baseline.Page(page.Address); before != nil {
		allowed = severityOf(before.Status)
		if isAuxiliary(baseline, *before) || rejectsHost(page) {
			allowed = max(allowed, clientError)
		}
	}

	if severityOf(page.Status) > allowed {
		return "the front page " + page.Address + " " + describeStatus(page.Status), page.Status
	}
	if failsCheck(baseline, page) && severityOf(page.Check.Status) != noError {
		return DescribeCheck(baseline.Check, page), page.Check.Status
	}
	return "", 0
}

// loginError finds a site behind a login that its proxy has lost, or serves without the login. Neither
// status is more severe than that of the login.
func loginError(baseline *release.Inspection, page release.Page) (reason string, status int) {
	before := baseline.Page(page.Address)
	if before == nil || !needsLogin(before.Status) {
		return "", 0
	}

	isOpen := before.Status == http.StatusUnauthorized && page.Status == http.StatusOK
	if !isOpen && page.Status != http.StatusNotFound {
		return "", 0
	}
	return fmt.Sprintf("the front page %s %s instead of %d", page.Address, describeStatus(page.Status), before.Status), page.Status
}

func needsLogin(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden
}

// isAuxiliary reports whether a page of the baseline has no known client and is not for browsers, like
// that of a port for metrics. Only its server errors count.
func isAuxiliary(baseline *release.Inspection, page release.Page) bool {
	return slices.Contains(baseline.Unused[page.Service], page.Port) && page.Content.Type != "text/html"
}

// rejectsHost reports whether a site with an unknown host name may have rejected only the name in the request.
func rejectsHost(page release.Page) bool {
	unnamed := page.Address == fmt.Sprintf("%s:%d/", page.Service, page.Port)
	return unnamed && slices.Contains([]int{http.StatusBadRequest, http.StatusMisdirectedRequest}, page.Status)
}

// failsCheck reports whether a site has passed trial.check in the earlier version, and does not now.
func failsCheck(baseline *release.Inspection, page release.Page) bool {
	before := baseline.Page(page.Address)
	if before == nil || !before.Check.Passes() || page.Check == nil {
		return false
	}
	return !page.Check.Passes() && page.Check.Status != http.StatusTooManyRequests
}

// DescribeCheck returns why a site that has responded to trial.check does not pass it.
func DescribeCheck(check release.PageCheck, page release.Page) string {
	subject := fmt.Sprintf("the page %.100q of trial.check at %s", check.Path, page.Address)
	if page.Check.Status/100 == 2 {
		return fmt.Sprintf("%s does not contain %.100q", subject, check.Text)
	}
	return subject + " " + describeStatus(page.Check.Status)
}

func describeStatus(status int) string {
	if status == 0 {
		return "does not respond"
	}
	return fmt.Sprintf("responds with status %d", status)
}

type severity int

const (
	noError severity = iota
	clientError
	serverError
)

func severityOf(status int) severity {
	switch {
	case status == 0, status >= http.StatusInternalServerError:
		return serverError
	case status == http.StatusTooManyRequests: // the trial's own requests can cause it
		return noError
	case status >= http.StatusBadRequest:
		return clientError
	}
	return noError
}

// mayBeStarting reports whether programs or their proxies use a status during a start or a migration.
func mayBeStarting(status int) bool {
	return slices.Contains([]int{0, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}, status)
}
