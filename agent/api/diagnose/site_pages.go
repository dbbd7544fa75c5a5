package diagnose

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// frontPageTimeout limits how long a slow page delays the end of an apply.
const frontPageTimeout = 3 * time.Second

// PageInspector requests the front pages of a Compose project.
type PageInspector interface {
	Pages(ctx context.Context, namespace string, query release.PageQuery) ([]release.Page, error)
}

// checkPages adds the errors of the front pages to the targets whose services are ready.
func (c *siteChecker) checkPages(ctx context.Context, targets []*siteTarget) {
	ctx, cancel := context.WithTimeout(ctx, frontPageTimeout)
	defer cancel()

	byProject := map[string][]*siteTarget{}
	for _, t := range targets {
		unready := slices.ContainsFunc(t.Checks, func(check *skeinv1.SiteCheck) bool {
			return check.GetResult() >= checkPending && check.GetAbout() != "certificate"
		})
		if namespace := t.ingress.Namespace; namespace != "" && !unready && !c.isClosed(namespace) {
			byProject[namespace] = append(byProject[namespace], t)
		}
	}

	for namespace, targets := range byProject {
		// An empty baseline selects the routed sites, and no port whose protocol is unknown.
		pages, err := c.Inspector.Pages(ctx, namespace, release.PageQuery{Baseline: &release.Inspection{}})
		for _, t := range targets {
			if err != nil {
				t.add("page", checkWarning, "its front page could not be checked within %s", frontPageTimeout)
			} else {
				t.addPages(pages)
			}
		}
	}
}

func (t *siteTarget) addPages(pages []release.Page) {
	_, address, _ := strings.Cut(t.GetUrl(), "://")
	address = strings.Replace(address, "*", "www", 1) // as the inspector does

	for _, page := range pages {
		reason := judge.PageError(nil, page)
		if reason == "" || strings.TrimSuffix(page.Address, "/") != strings.TrimSuffix(address, "/") {
			continue
		}

		result := checkWarning // the program may still be starting
		if page.Status == http.StatusInternalServerError {
			result = checkProblem
		}
		t.add("page", result, "%s", reason).Hint = `for details, run "` + logsCommand(t.ingress.Namespace, page.Service) + `"`
	}
}

func logsCommand(project, service string) string {
	return "skein logs -l " + release.LabelService + "=" + service + " -n " + project + " --tail 50"
}
