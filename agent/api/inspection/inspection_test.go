package inspection_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/inspection"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A project has fake nodes. The UIDs of its Pods are their names.
type project struct {
	*apitest.World
	*inspection.Server
	ports    map[string][]int32
	udpPorts map[string][]int32 // a Pod without an entry is on an older node
	serve    func(*skeinv1.RequestPageRequest) *skeinv1.RequestPageResponse
	problems map[string]string // of pulls, by node
	logs     map[string]string // by Pod, with the suffix " previous" for that attempt

	mu     sync.Mutex
	pulled map[string][]string // the nodes, by description of the image
	broken int                 // how many of the next pulls get no response
}

type fakeNode struct {
	*project
	name string
}

func (n fakeNode) PrepareImages(_ context.Context, req *skeinv1.PrepareImagesRequest) (*skeinv1.PrepareImagesResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.broken > 0 {
		n.broken--
		return nil, io.EOF
	}

	for _, i := range req.GetImages() {
		key := fmt.Sprintf("%s %.8s %s %s", i.GetReference(), i.GetDigest(), i.GetPullPolicy(), i.GetKeys())
		n.pulled[key] = append(n.pulled[key], n.name)
		slices.Sort(n.pulled[key])
	}
	return &skeinv1.PrepareImagesResponse{Problem: n.problems[n.name]}, nil
}

func (n fakeNode) OpenPorts(_ context.Context, req *skeinv1.OpenPortsRequest) (*skeinv1.OpenPortsResponse, error) {
	out := &skeinv1.OpenPortsResponse{Pods: map[string]*skeinv1.PortList{}}
	for _, uid := range req.GetPodUids() {
		udp, reportsUDP := n.udpPorts[uid]
		out.Pods[uid] = &skeinv1.PortList{Ports: slices.Clone(n.ports[uid]), UdpPorts: slices.Clone(udp), ReportsUdp: reportsUDP}
	}
	return out, n.err()
}

func (n fakeNode) RequestPage(_ context.Context, req *skeinv1.RequestPageRequest) (*skeinv1.RequestPageResponse, error) {
	return n.serve(req), n.err()
}

func (n fakeNode) err() error {
	if n.name == "down" {
		return io.EOF
	}
	return nil
}

func (p *project) RelayLogs(_ context.Context, pod *corev1.Pod, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) (err error) {
	key := pod.Name
	if req.GetPrevious() {
		key += " previous"
	}
	for line := range strings.SplitSeq(p.logs[key], "\n") {
		err = errors.Join(err, send(&skeinv1.LogsResponse{Line: []byte(line)}))
	}
	return err
}

func newProject(t *testing.T) *project {
	t.Helper()
	p := &project{World: apitest.New(t), pulled: map[string][]string{}}
	p.Server = inspection.New(p.Backend, p)
	p.Local = fakeNode{p, "n1"}
	p.SetDial(func(name string) inspection.Node { return fakeNode{p, name} })
	return p
}

// runPod stores a Pod of the service whose name precedes the hyphen.
func (p *project) runPod(name, node string, changes ...func(*corev1.Pod)) *corev1.Pod {
	service, _, _ := strings.Cut(name, "-")
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: name, UID: types.UID(name), Labels: map[string]string{release.LabelProject: "default", "app": service},
			OwnerReferences: []metav1.OwnerReference{object.ControllerRef(&object.Revision{})},
		},
		Spec:   corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: service, ImagePullPolicy: corev1.PullAlways}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{Name: "main", Ready: true}}},
	}
	for _, change := range changes {
		change(pod)
	}
	p.Put(pod)
	return pod
}

// putSite routes shop.test to port 8080 of the service web.
func (p *project) putSite(rule route.Rule) {
	p.MustApply("{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}")
	p.Put(&networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "ingress"},
		Spec:       networkingv1.IngressSpec{Rules: []networkingv1.IngressRule{{Host: "shop.test"}}},
	})

	rule.Namespace = "default"
	rule.Ingress = "web"
	rule.Service = "web"
	rule.Port = "80"
	p.Put(&ingress.Site{
		ObjectMeta: metav1.ObjectMeta{Name: ingress.SiteName("shop.test"), UID: "site"},
		Spec:       ingress.SiteSpec{Host: "shop.test", Issuer: ingress.IssuerAuto, Rules: []route.Rule{rule}},
	})
}

func TestPorts(t *testing.T) {
	p := newProject(t)
	p.runPod("web-1", "n1")
	p.runPod("web-2", "n2")
	p.runPod("web-3", "n2", func(pod *corev1.Pod) { pod.Status.Phase = corev1.PodFailed })
	p.runPod("rpc-1", "n2", func(pod *corev1.Pod) { pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 50051}} })
	p.ports = map[string][]int32{"web-1": {80, 443}, "web-2": {80, 9090}, "rpc-1": {41234, 50051}}
	p.udpPorts = map[string][]int32{"web-1": {443, 40001}, "web-2": {443, 40002}}

	got, err := p.Ports(t.Context(), "default")
	want := release.OpenPorts{
		TCP: map[string][]int32{"web": {80}, "rpc": {50051}}, UDP: map[string][]int32{"web": {443}}, UDPUnknown: map[string]bool{"rpc": true},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("Ports: %v (-want +got):\n%s", err, diff)
	}
}

func TestPagesReportsTheWorstReplicaAfterRedirects(t *testing.T) {
	p := newProject(t)
	p.runPod("web-1", "n1")
	p.runPod("web-2", "n2")
	p.putSite(route.Rule{Path: "/", Type: route.Prefix})

	for location, want := range map[string]int{
		"wiki": 500, "https://SHOP.test:443/wiki": 500, "/silent": 0, "https://other.test/wiki": 302, "/": 302, "::": 302,
	} {
		p.serve = func(req *skeinv1.RequestPageRequest) *skeinv1.RequestPageResponse {
			switch {
			case req.GetPodUid() == "web-1":
				return &skeinv1.RequestPageResponse{Status: 200}
			case req.GetUri() == "/":
				return &skeinv1.RequestPageResponse{Status: 302, Location: location, Cookies: []string{"session=1; Secure"}}
			case req.GetUri() == "/wiki" && req.GetHeaders()["Cookie"] == "session=1":
				return &skeinv1.RequestPageResponse{Status: 500}
			}
			return &skeinv1.RequestPageResponse{}
		}

		got, err := p.Pages(t.Context(), "default", release.PageQuery{})
		if !slices.Equal(got, []release.Page{{Address: "shop.test/", Service: "web", Status: want}}) {
			t.Errorf("after a redirect to %s, Pages = %v, %v, want status %d", location, got, err, want)
		}
	}

	p.runPod("web-3", "down")
	for _, err := range []error{apitest.ErrorOf(p.Pages(t.Context(), "default", release.PageQuery{})), apitest.ErrorOf(p.Ports(t.Context(), "default"))} {
		if fmt.Sprint(err) != "node down is not responding" {
			t.Errorf("got %v, want an error that names the node", err)
		}
	}
}

func TestPagesSendsWhatTheRouterWould(t *testing.T) {
	p := newProject(t)
	p.runPod("web-1", "n1", func(pod *corev1.Pod) {
		pod.Annotations = map[string]string{networking.AnnotationPodPorts: `[{"name": "ingress/web", "port": 3000}]`}
	})

	for want, rule := range map[string]route.Rule{
		"shop.test:8080/api false false":      {Path: "/api", Type: route.Prefix},
		"shop.test:3000/ false false":         {Path: "/", Type: route.Prefix, PodPorts: true},
		"inner:8080/app true true":            {Path: "/", Type: route.Prefix, Options: route.Options{AppRoot: "/app", UpstreamHost: "inner", Protocol: route.H2}},
		"shop.test:8080/v1/?in=a false false": {Path: "/(a)(/|$)(.*)", Type: route.Regexp, Options: route.Options{Rewrite: "/v1/$3?in=$1"}},
	} {
		p.putSite(rule)
		var r *skeinv1.RequestPageRequest
		p.serve = func(req *skeinv1.RequestPageRequest) *skeinv1.RequestPageResponse {
			r = req
			return &skeinv1.RequestPageResponse{Status: 200}
		}

		_, err := p.Pages(t.Context(), "default", release.PageQuery{})
		got := fmt.Sprintf("%s:%d%s %t %t", r.GetHost(), r.GetPort(), r.GetUri(), r.GetTls(), r.GetHttp2())
		forwarded := r.GetHeaders()["X-Forwarded-Proto"] + "://" + r.GetHeaders()["X-Forwarded-Host"]
		if got != want || forwarded != "https://shop.test" {
			t.Errorf("sent %q for %s (%v), want %q", got, forwarded, err, want)
		}
	}
}

func TestLastLogIsThatOfTheCrash(t *testing.T) {
	p := newProject(t)
	p.runPod("web-1", "n1")
	p.runPod("web-2", "n1", func(pod *corev1.Pod) {
		pod.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1}
	})
	p.logs = map[string]string{"web-1": "fine", "web-2": "starting", "web-2 previous": "\x1b[31mno\ttable\x1b[0m\a\u202e\n\n" + strings.Repeat("x", 999)}

	if diff := cmp.Diff([]string{"no table", strings.Repeat("x", 200) + "..."}, p.LastLog(t.Context(), "default", "web")); diff != "" {
		t.Errorf("LastLog (-want +got):\n%s", diff)
	}
}

func TestLastLogKeepsOneOfTheTrialsRequests(t *testing.T) {
	const request = `"GET / HTTP/1.1" 500 "skein-trial"`
	p := newProject(t)
	p.runPod("web-1", "n1")
	p.logs = map[string]string{"web-1": request + "\nno driver" + strings.Repeat("\n"+request, 50)}

	if diff := cmp.Diff([]string{"no driver", request}, p.LastLog(t.Context(), "default", "web")); diff != "" {
		t.Errorf("LastLog (-want +got):\n%s", diff)
	}
}

func TestPull(t *testing.T) {
	p := newProject(t)
	nodes := strings.Fields("n1 n2 n3 n4 n5 n6 n7 n8 n9")
	p.NodesFor = func(*corev1.PodSpec) []string { return nodes }
	p.Cfg.Simulate = func([][]*corev1.Pod, []scheduling.Claim) ([]scheduling.Choice, error) {
		return []scheduling.Choice{{Node: "n9"}}, nil
	}
	p.MustApply(`{apiVersion: v1, kind: Secret, metadata: {name: key}, type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: '{"auths":{}}'}}`)
	pin := func(pod *corev1.Pod, digit string) {
		pod.Annotations = map[string]string{object.AnnotationImageDigests: `{"web": "sha256:` + strings.Repeat(digit, 64) + `"}`}
	}

	next := p.runPod("web-1", "n7", func(pod *corev1.Pod) { pin(pod, "1") })
	pin(next, "2")
	next.Spec.NodeName = ""
	next.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "missing"}, {Name: "key"}}
	workload := &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{ObjectMeta: next.ObjectMeta, Spec: next.Spec}}}
	pull := func() error { return p.Pull(t.Context(), "default", []object.Object{workload}) }

	p.problems = map[string]string{"n2": "the disk is full"}
	if err := pull(); err != nil {
		t.Fatalf("the failure of a spare node counts: %v", err)
	}
	some := strings.Fields("n1 n2 n3 n7 n9")
	if diff := cmp.Diff(map[string][]string{"web sha256:1 IfNotPresent []": some, `web sha256:2 Always [{"auths":{}}]`: some}, p.pulled); diff != "" {
		t.Errorf("pulls (-want +got):\n%s", diff)
	}

	p.problems["n7"] = "access denied"
	if err := pull(); fmt.Sprint(err) != "node n7: access denied" {
		t.Errorf("got %v, want the registry's reason", err)
	}

	nodes = nil
	if err := pull(); !strings.Contains(fmt.Sprint(err), "could not start again") {
		t.Errorf("got %v while all nodes are cordoned", err)
	}
}

// After a node's reboot, the leader can still have a connection from before.
func TestPullSurvivesBrokenConnection(t *testing.T) {
	p := newProject(t)
	p.NodesFor = func(*corev1.PodSpec) []string { return []string{"n2"} }
	p.Cfg.Simulate = func([][]*corev1.Pod, []scheduling.Claim) ([]scheduling.Choice, error) {
		return []scheduling.Choice{{Node: "n2"}}, nil
	}
	p.runPod("web-1", "n2")

	p.broken = 1
	err := p.Pull(t.Context(), "default", nil)
	if err != nil || len(p.pulled) != 1 {
		t.Errorf("after one broken connection, Pull = %v with the pulls %v, want one pull", err, p.pulled)
	}

	p.broken = 100
	err = p.Pull(t.Context(), "default", nil)
	if fmt.Sprint(err) != "node n2 is not responding" {
		t.Errorf("without any response, Pull = %v, want an error that names the node", err)
	}
}

func TestOnlyVotersInspect(t *testing.T) {
	w := apitest.New(t)
	peer := skeinv1connect.NewInspectionPeerServiceClient(w.Dial(w.Server.NodeHandler(), ""))
	for _, err := range []error{
		apitest.ErrorOf(peer.PrepareImages(t.Context(), &skeinv1.PrepareImagesRequest{})),
		apitest.ErrorOf(peer.OpenPorts(t.Context(), &skeinv1.OpenPortsRequest{})),
		apitest.ErrorOf(peer.RequestPage(t.Context(), &skeinv1.RequestPageRequest{})),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("got %v, want PermissionDenied", err)
		}
	}
}

func TestPagesIncludesPublishedWebPorts(t *testing.T) {
	p := newProject(t)
	p.putSite(route.Rule{Path: "/", Type: route.Prefix})
	publish := func(name string, port int32) {
		p.runPod(name, "n1", func(pod *corev1.Pod) {
			ports := []networking.PodPort{{Name: networking.PublishedPortName(name, "tcp"), Protocol: corev1.ProtocolTCP, Number: port}}
			pod.Annotations = map[string]string{networking.AnnotationPodPorts: networking.FormatPodPorts(ports)}
		})
	}
	publish("web-1", 8080)
	publish("blog-1", 80)
	publish("db-1", 3306)
	publish("fpm-1", 9000)
	p.runPod("admin-1", "n1", func(pod *corev1.Pod) {
		pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 3000, HostPort: 81, Protocol: corev1.ProtocolTCP}}
	})

	statuses := map[int32]int32{80: 200, 3000: 200, 8080: 200}
	p.serve = func(req *skeinv1.RequestPageRequest) *skeinv1.RequestPageResponse {
		return &skeinv1.RequestPageResponse{Status: statuses[req.GetPort()]}
	}
	before, err := p.Pages(t.Context(), "default", release.PageQuery{})
	if want := "[{shop.test/ web 200} {admin:3000/ admin 200} {blog:80/ blog 200}]"; statusesOf(before) != want {
		t.Errorf("the baseline is %v (%v), want %s", before, err, want)
	}

	publish("added-1", 8883)
	statuses[80] = 500
	statuses[3000] = 400
	after, err := p.Pages(t.Context(), "default", release.PageQuery{Baseline: &release.Inspection{Pages: before}})
	if want := "[{shop.test/ web 200} {admin:3000/ admin 200} {blog:80/ blog 500}]"; statusesOf(after) != want {
		t.Errorf("the new version has %v (%v), want %s", after, err, want)
	}
}
