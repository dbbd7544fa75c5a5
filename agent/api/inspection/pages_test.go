package inspection_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type (
	pageRequest  = skeinv1.RequestPageRequest
	pageResponse = skeinv1.RequestPageResponse
)

func statusesOf(pages []release.Page) string {
	var list []string
	for _, page := range pages {
		list = append(list, fmt.Sprintf("{%s %s %d}", page.Address, page.Service, page.Status))
	}
	return fmt.Sprint(list)
}

func TestPagesFindsThePortsThatSpeakHTTP(t *testing.T) {
	const plain, secure, silent = 7070, 7443, 7777
	p := newProject(t)
	p.runPod("app-1", "n1")
	query := release.PageQuery{Detailed: true, Open: map[string][]int32{"app": {22, 25, 5432, 6379, plain, secure, silent}}}

	p.serve = func(req *pageRequest) *pageResponse {
		isProbe := query.Baseline == nil && req.GetTimeoutMs() <= 2000
		switch port := req.GetPort(); {
		case port == secure && !req.GetTls():
			return &pageResponse{Status: 400}
		case port == plain, port == secure:
			return &pageResponse{Status: 200}
		case port != silent, !isProbe:
			t.Errorf("unexpected request %v", req)
		}
		return &pageResponse{}
	}

	for _, version := range []string{"earlier", "new"} {
		pages, err := p.Pages(t.Context(), "default", query)
		if want := "[{app:7070/ app 200} {app:7443/ app 200}]"; statusesOf(pages) != want {
			t.Errorf("the %s version has %v (%v), want %s", version, pages, err, want)
		}
		query.Baseline = &release.Inspection{Pages: pages}
	}
}

func TestSiteThatMissesOneProbeIsFound(t *testing.T) {
	p := newProject(t)
	p.runPod("app-1", "n1")

	stalled := true
	p.serve = func(req *pageRequest) *pageResponse {
		if stalled || req.GetTls() {
			stalled = false
			return &pageResponse{}
		}
		return &pageResponse{Status: 200}
	}

	pages, err := p.Pages(t.Context(), "default", release.PageQuery{Detailed: true, Open: map[string][]int32{"app": {7070}}})
	if want := "[{app:7070/ app 200}]"; statusesOf(pages) != want {
		t.Errorf("got %v (%v), want %s", pages, err, want)
	}
}

func TestPagesBehindTheUsersProxy(t *testing.T) {
	p := newProject(t)
	p.runPod("wiki-1", "n1")
	p.runPod("cloud-1", "n1", func(pod *corev1.Pod) {
		pod.Annotations = map[string]string{"traefik.http.routers.cloud.rule": "Host(`cloud.test`)"}
	})

	p.serve = func(req *pageRequest) *pageResponse {
		const mainPage = "https://wiki.test:8443/Main_Page;jsessionid=a?state=b"
		switch req.GetPodUid() + " " + req.GetHeaders()["X-Forwarded-Proto"] + "://" + req.GetHost() + req.GetUri() {
		case "wiki-1 http://localhost/":
			return &pageResponse{Status: 301, Location: mainPage}
		case "wiki-1 " + mainPage, "cloud-1 http://cloud.test/":
			return &pageResponse{Status: 200, Content: &skeinv1.PageSummary{Title: "Welcome"}}
		}
		return &pageResponse{Status: 400}
	}

	pages, err := p.Pages(t.Context(), "default", release.PageQuery{Detailed: true, Open: map[string][]int32{"wiki": {80}, "cloud": {80}}})
	if want := "[{cloud.test/ on cloud:80 cloud 200} {wiki:80/ wiki 200}]"; statusesOf(pages) != want {
		t.Fatalf("got %v (%v), want %s", pages, err, want)
	}
	if want := (release.PageContent{Path: "/Main_Page", Title: "Welcome"}); pages[1].Content != want {
		t.Errorf("the wiki has %+v, want %+v", pages[1].Content, want)
	}
}

func TestPagesSendsTheCheckToEachSiteAndReplica(t *testing.T) {
	p := newProject(t)
	p.putSite(route.Rule{Path: "/", Type: route.Prefix})
	for _, name := range []string{"web-1", "web-2", "admin-1"} {
		p.runPod(name, "n1")
	}
	p.serve = func(req *pageRequest) *pageResponse {
		hasText := req.GetUri() == "/health?full=1" && req.GetText() == "ok" && req.GetPodUid() != "web-2"
		return &pageResponse{Status: 200, Content: &skeinv1.PageSummary{HasText: hasText}}
	}

	pages, err := p.Pages(t.Context(), "default", release.PageQuery{
		Detailed: true, Open: map[string][]int32{"web": {8080}, "admin": {80}}, Check: release.PageCheck{Path: "/health?full=1", Text: "ok"},
	})
	if len(pages) != 2 {
		t.Fatalf("got %v (%v), want two pages", pages, err)
	}
	if got := fmt.Sprint(pages[0].Check, pages[1].Check); got != "&{200 false} &{200 true}" {
		t.Errorf("got %s, want the text only from admin", got)
	}
}

func TestPortsOmitsThoseOfTheHost(t *testing.T) {
	p := newProject(t)
	p.runPod("home-1", "n1", func(pod *corev1.Pod) { pod.Spec.HostNetwork = true })
	p.ports = map[string][]int32{"home-1": {22, 8123}}

	if got, err := p.Ports(t.Context(), "default"); len(got.TCP) > 0 || err != nil {
		t.Errorf("Ports = %v, %v, want none", got, err)
	}
}
