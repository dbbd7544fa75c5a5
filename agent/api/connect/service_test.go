package connect_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const webService = `
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  clusterIP: 10.96.0.7
  selector: {app: web}
  ports:
  - {name: http, port: 80, targetPort: http}
  - {name: admin, port: 81, targetPort: 9000}
  - {name: dns, port: 53, protocol: UDP}
`

// putPod stores a Pod that the Service web selects. number is the Pod's container port named
// "http".
func putPod(w *apitest.World, name string, number int32, ready bool, change func(*corev1.Pod)) {
	w.T.Helper()
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("u-" + name), Labels: map[string]string{"app": "web"}}}
	p.Spec = corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i", Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: number}}}}}
	p.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}}}
	if ready {
		p.Status.Conditions[0].Status = corev1.ConditionTrue
	}
	if change != nil {
		change(p)
	}
	w.Put(p)
}

func TestForwardToServicePicksReadyPod(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(webService)
	target := func(kind, name string, port uint32) (string, error) {
		pod, targetPort, err := w.Server.ForwardTarget(t.Context(), &skeinv1.ObjectRef{Kind: kind, Namespace: "default", Name: name}, port)
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("%s:%d", pod.Name, targetPort), nil
	}
	wantError := func(name string, port uint32, code connect.Code, hint string) {
		t.Helper()
		_, err := target("svc", name, port)
		if _, _, info := w.Server.Explain(t.Context(), err); !backend.HasCode(err, code) || !strings.Contains(info.GetHint(), hint) {
			t.Errorf("%s, port %d: got %v, want code %s and the hint %q", name, port, err, code, hint)
		}
	}
	wantError("web", 80, connect.CodeFailedPrecondition, "skein describe service/web")
	putPod(w, "old", 8080, true, nil)
	putPod(w, "new", 9090, true, nil)
	putPod(w, "starting", 8080, false, nil)
	putPod(w, "ending", 8080, true, func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: time.Now()} })
	putPod(w, "nameless", 8080, true, func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "other" })
	putPod(w, "stranger", 8080, true, func(p *corev1.Pod) { p.Labels["app"] = "db" })
	found := map[string]bool{}
	for range 200 { // misses one of two Pods with probability 2^-199
		got, err := target("svc", "web", 80)
		if err != nil {
			t.Fatal(err)
		}
		found[got] = true
	}
	if len(found) != 2 || !found["old:8080"] || !found["new:9090"] {
		t.Errorf("targets for a named target port = %v, want old:8080 and new:9090", found)
	}
	clear(found)
	for range 200 {
		got, _ := target("service", "web", 81)
		found[got] = true
	}
	if len(found) != 3 || !found["nameless:9000"] {
		t.Errorf("targets for a numeric target port = %v, want three Pods, including nameless:9000", found)
	}
	wantError("web", 82, connect.CodeInvalidArgument, "available ports: 80, 81")
	wantError("web", 53, connect.CodeInvalidArgument, "available ports: 80, 81")
	wantError("wob", 80, connect.CodeNotFound, "did you mean web?")
	w.MustApply(strings.Replace(strings.Replace(webService, "name: web", "name: bare", 1), "  clusterIP: 10.96.0.7\n  selector: {app: web}\n", "", 1))
	wantError("bare", 81, connect.CodeFailedPrecondition, "")
}

// Await waits until a Service has an address and, if the Service selects any Pods, a ready
// endpoint.
func TestAwaitService(t *testing.T) {
	t.Parallel()
	endpoints := func(states ...bool) *discoveryv1.EndpointSlice {
		s := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Name: "web-x", Namespace: "default", UID: "s", Labels: map[string]string{object.LabelServiceName: "web"}}}
		for _, ready := range states {
			s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{"10.64.0.2"}, Conditions: discoveryv1.EndpointConditions{Ready: &ready}})
		}
		return s
	}
	for name, tt := range map[string]struct {
		manifest string
		pods     bool
		slice    *discoveryv1.EndpointSlice
		want     bool
	}{
		"no Pods":             {webService, false, nil, true},
		"no endpoints yet":    {webService, true, nil, false},
		"no ready endpoint":   {webService, true, endpoints(false), false},
		"one ready endpoint":  {webService, true, endpoints(false, true), true},
		"no address yet":      {strings.Replace(webService, "  clusterIP: 10.96.0.7\n", "", 1), true, endpoints(true), true},
		"no selector":         {strings.Replace(webService, "  selector: {app: web}\n", "", 1), true, nil, true},
		"external name":       {"{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: ExternalName, externalName: a.example}}", true, nil, true},
		"no address, no Pods": {strings.Replace(webService, "  clusterIP: 10.96.0.7\n", "", 1), false, nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			w.MustApply(tt.manifest)
			if tt.pods {
				putPod(w, "p", 80, true, nil)
			}
			if tt.slice != nil {
				w.Put(tt.slice)
			}
			dg := w.Server.Diagnoser
			row, kind, err := w.Server.Row(&skeinv1.ObjectRef{Kind: "svc", Name: "web"})
			if err != nil {
				t.Fatal(err)
			}
			got, err := dg.ProgressOf(kind, &skeinv1.ObjectRef{Kind: "service", Namespace: row.Key.Namespace, Name: "web"}, &skeinv1.AwaitRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if got.Done != tt.want {
				t.Errorf("got done = %v (%s), want %v", got.Done, got.Summary, tt.want)
			}
		})
	}
}

func TestAwaitServiceWatchesEndpoints(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(webService)
	putPod(w, "p", 80, false, nil)
	done := make(chan *skeinv1.AwaitResponse, 1)
	go func() {
		last, _ := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "svc", Name: "web"}, TimeoutMs: 60_000})
		done <- last
	}()
	ready := true
	w.Put(&discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "web-x", Namespace: "default", UID: "s", Labels: map[string]string{object.LabelServiceName: "web"}},
		Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"10.64.0.2"}, Conditions: discoveryv1.EndpointConditions{Ready: &ready}}},
	})
	if last := <-done; last.GetExitCode() != 0 || !last.GetDone() || last.GetSummary() != "1 endpoint" {
		t.Errorf("Await() = %v, want done with 1 endpoint", last)
	}
}

func TestDescribeServiceListsEndpoints(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(webService)
	name := "admin"
	port := int32(9000)
	tcp := corev1.ProtocolTCP
	w.Put(&discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "web-x", Namespace: "default", UID: "s", Labels: map[string]string{object.LabelServiceName: "web"}},
		Ports:      []discoveryv1.EndpointPort{{Name: &name, Port: &port, Protocol: &tcp}}, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.64.0.2"}}},
	})
	out, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "svc", Name: "web"}})
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.GetText(), "Endpoints:    10.64.0.2:9000\n") {
		t.Errorf("want the endpoint 10.64.0.2:9000 in the description:\n%s", out.GetText())
	}
}

func TestAwaitDeletionOfUndeletedObject(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(strings.Replace(portsManifest, "TARGET", "http", 1))
	ref := &skeinv1.ObjectRef{Kind: "deployment", Name: "web"}
	last, _ := w.Await(&skeinv1.AwaitRequest{Object: ref, Gone: true, TimeoutMs: 100})
	if last.GetError() != "deployment/web still exists after 100ms and is not being deleted" || last.GetSummary() != "not deleted" || last.GetExitCode() == 0 {
		t.Errorf("Await() = %v, want an error that the Deployment is not being deleted", last)
	}
}
