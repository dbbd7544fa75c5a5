package checks

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// fakeNodes run the service web.
type fakeNodes struct {
	ports    []int32
	page     func() release.Page
	activity func() release.ServiceActivity
}

func (n fakeNodes) Ports(context.Context, string) (release.OpenPorts, error) {
	return release.OpenPorts{TCP: map[string][]int32{"web": slices.Clone(n.ports)}}, nil
}

// Pages omits a page that has not responded in the baseline, like the real inspector.
func (n fakeNodes) Pages(_ context.Context, _ string, query release.PageQuery) ([]release.Page, error) {
	isSilent := func(page release.Page) bool { return page.Status == 0 }
	if query.Baseline != nil && slices.ContainsFunc(query.Baseline.Pages, isSilent) {
		return nil, nil
	}
	return []release.Page{n.page()}, nil
}

func (n fakeNodes) Activity(context.Context, string) (release.ProjectActivity, error) {
	return release.ProjectActivity{Services: map[string]release.ServiceActivity{"web": n.activity()}}, nil
}

func titled(title string) release.Page {
	return release.Page{Address: "shop.test/", Service: "web", Status: 200, Content: release.PageContent{Path: "/", Title: title}}
}

func webIsUp(release.OpenPorts) ([]judge.Service, error) {
	return []judge.Service{{Name: "web", Begun: true}}, nil
}

func TestBaseline(t *testing.T) {
	const published, labeled, exposed, served, unused, removed = 81, 82, 83, 84, 85, 86
	meta := func(service string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Labels: map[string]string{release.LabelService: service}}
	}
	publish := func(port int32) object.Object {
		return &corev1.Service{ObjectMeta: meta("web"), Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: port}}}}
	}
	web := &appsv1.Deployment{ObjectMeta: meta("web")}
	web.Spec.Template.Labels = map[string]string{"traefik.http.services.web.loadbalancer.server.port": "82"}
	worker := &appsv1.Deployment{ObjectMeta: meta("worker")}
	worker.Spec.Template.Spec.Containers = []corev1.Container{{Name: "main"}}
	live := []object.Object{web, publish(published), publish(removed), worker}
	desired := []object.Object{web, publish(published), &batchv1.CronJob{ObjectMeta: meta("cron")}}

	var title string
	nodes := fakeNodes{
		ports: []int32{published, labeled, exposed, served, unused, removed},
		page: func() release.Page {
			title += "x"
			return titled(title)
		},
		activity: func() release.ServiceActivity {
			return release.ServiceActivity{Served: []int32{served}, Neighbors: []string{"pg:5432"}}
		},
	}

	got, err := Project{Inspector: nodes, Exposed: []string{"web:83"}}.Baseline(t.Context(), live, desired)
	want := release.Inspection{
		Detailed: true, Pages: []release.Page{titled("")}, Neighbors: map[string][]string{"web": {"pg:5432"}},
		Ports: map[string][]int32{"web": {published, labeled, exposed, served, unused}}, Unused: map[string][]int32{"web": {unused}},
		Unchecked: []string{"the scheduled task cron", "the work of worker (it has no page and no health check)"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("Baseline: %v (-want +got):\n%s", err, diff)
	}
	if diff := cmp.Diff([]string{"the front page shop.test/", "ports 81, 82, 83, 84 of web"}, Checked(&got)); diff != "" {
		t.Errorf("Checked (-want +got):\n%s", diff)
	}
}

func TestOneFailedRequestDoesNotExemptPage(t *testing.T) {
	for _, tt := range []struct {
		responses    []int
		want         int
		unresponsive bool
	}{
		{[]int{200, 200}, 200, false},
		{[]int{0, 200, 200}, 200, false},
		{[]int{200, 0, 200}, 200, false},
		{[]int{500, 200, 200}, 200, false},
		{[]int{200, 503, 200}, 200, false},
		{[]int{500, 200, 500}, 500, false},
		{[]int{500, 500}, 500, false},
		{[]int{200, 0, 0}, 0, true},
		{[]int{0, 0}, 0, true},
	} {
		left := tt.responses
		nodes := fakeNodes{
			page: func() release.Page {
				page := titled("Shop")
				page.Status = left[0]
				left = left[1:]
				return page
			},
			activity: func() release.ServiceActivity { return release.ServiceActivity{} },
		}

		got, err := Project{Inspector: nodes}.Baseline(t.Context(), nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if status := got.Pages[0].Status; status != tt.want || len(left) > 0 {
			t.Errorf("%v: got status %d with %d responses left, want %d", tt.responses, status, len(left), tt.want)
		}
		if reason := Unresponsive(&got); (reason != "") != tt.unresponsive {
			t.Errorf("%v: Unresponsive = %q", tt.responses, reason)
		}
	}
}

func TestOwnRequestsAreNoProgress(t *testing.T) {
	for migrates, want := range map[bool]release.Verdict{false: release.VerdictFailed, true: release.VerdictAborted} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			var requests time.Duration
			p := Project{Inspector: fakeNodes{
				page: func() release.Page {
					time.Sleep(time.Second)
					requests += time.Second
					return titled("Starting")
				},
				activity: func() release.ServiceActivity {
					if migrates {
						return release.ServiceActivity{CPU: requests + time.Since(start)/2}
					}
					return release.ServiceActivity{CPU: requests}
				},
			}}

			baseline := release.Inspection{Detailed: true, Pages: []release.Page{titled("Shop")}}
			j := judge.New(judge.Rules{Deadline: 5 * time.Minute, Baseline: baseline, OnChange: judge.RejectChange})
			var got judge.Result
			for got.Verdict == "" {
				seen, err := p.Observe(t.Context(), &baseline, start, webIsUp)
				if err != nil {
					t.Fatal(err)
				}
				got = j.Observe(seen)
			}
			if got.Verdict != want {
				t.Errorf("migrates = %t: got %+v, want %s", migrates, got, want)
			}
		})
	}
}

func TestRefusal(t *testing.T) {
	type sites = []release.CheckResponse
	for name, tt := range map[string]struct {
		sites sites
		want  string
	}{
		"one of two sites passes": {sites{{Status: 404}, {Status: 200, HasText: true}}, ""},
		"the site is broken":      {sites{{Status: 500}}, ""},
		"wrong path":              {sites{{Status: 404, HasText: true}}, "responds with status 404"},
		"wrong text":              {sites{{Status: 200}, {Status: 404}}, `does not contain "ok"`},
		"no site":                 {nil, `none of its services serves "/health"`},
	} {
		baseline := &release.Inspection{Check: release.PageCheck{Path: "/health", Text: "ok"}}
		for _, response := range tt.sites {
			baseline.Pages = append(baseline.Pages, release.Page{Status: 200, Check: &response})
		}

		var got string
		if problem := Refusal(baseline); problem != nil {
			got = problem.Message
		}
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
