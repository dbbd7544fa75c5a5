package peer_test

import (
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// podWithSources returns a Pod that references Secrets and ConfigMaps in every possible way.
func podWithSources(name, node string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "uid"}}
	p.Spec = corev1.PodSpec{
		NodeName:         node,
		ImagePullSecrets: []corev1.LocalObjectReference{{Name: "pull"}},
		Volumes: []corev1.Volume{
			{Name: "a", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "mounted"}}},
			{Name: "b", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
				{Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "projected"}}},
			}}}},
		},
		Containers: []corev1.Container{{
			Name:    "main",
			EnvFrom: []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "all"}}}},
			Env: []corev1.EnvVar{{Name: "A", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
				LocalObjectReference: corev1.LocalObjectReference{Name: "one"}, Key: "k",
			}}}},
		}},
		InitContainers: []corev1.Container{{
			Name: "init", EnvFrom: []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "conf"}}}},
		}},
	}
	return p
}

// listener records what is sent to a node, and ends the stream once the function enough returns
// true.
type listener struct {
	sources map[string]string
	puts    int
	enough  func(sources map[string]string) bool
	stopped error
}

var errEnough = errors.New("enough")

func (l *listener) receive(msg *skeinv1.SourcesResponse) error {
	if src := msg.GetPut(); src != nil && src.GetKey().GetName() != object.TokenIssuer.Name { // sent to every node
		l.puts++
		l.sources[src.GetKey().GetKind()+"/"+src.GetKey().GetName()] = string(src.GetData()["k"])
	}
	if key := msg.GetDelete(); key != nil {
		delete(l.sources, key.GetKind()+"/"+key.GetName())
	}
	if msg.GetSynced() && l.enough(l.sources) {
		return errEnough
	}
	return nil
}

func followSources(w *apitest.World, node string, enough func(map[string]string) bool) *listener {
	w.T.Helper()
	l := &listener{sources: map[string]string{}, enough: enough}
	l.stopped = w.Server.SourcesOf(w.T.Context(), node, l.receive)
	if !errors.Is(l.stopped, errEnough) {
		w.T.Fatal(l.stopped)
	}
	return l
}

func names(sources map[string]string) string {
	var out []string
	for k := range sources {
		out = append(out, k)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestNodeReceivesOnlyItsOwnSources(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"pull", "mounted", "projected", "all", "one", "other"} {
		if _, err := w.Apply(fmt.Sprintf("apiVersion: v1\nkind: Secret\nmetadata: {name: %s}\nstringData: {k: %s}\n", name, apitest.SecretValue+name)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {k: v}\n---\napiVersion: v1\nkind: Namespace\nmetadata: {name: apart}\n---\napiVersion: v1\nkind: Secret\nmetadata: {name: mounted, namespace: apart}\nstringData: {k: apart}\n"); err != nil {
		t.Fatal(err)
	}
	w.Put(podWithSources("web", "n1"))
	immediately := func(map[string]string) bool { return true }
	got := followSources(w, "n1", immediately)
	if want := "ConfigMap/conf Secret/all Secret/mounted Secret/one Secret/projected Secret/pull"; names(got.sources) != want || got.sources["Secret/mounted"] != apitest.SecretValue+"mounted" {
		t.Errorf("n1 received %v, want %s", got.sources, want)
	}
	for _, other := range []string{"n2", "", "n1 ", "n"} { // the name comes from the node's certificate
		if got := followSources(w, other, immediately); len(got.sources) > 0 || got.puts > 0 {
			t.Errorf("%q has no Pods but received %v", other, got.sources)
		}
	}
	moved := false
	last := followSources(w, "n1", func(sources map[string]string) bool {
		if !moved {
			moved = true
			go movePod(w) // while the stream is open
			return false
		}
		return len(sources) == 0
	})
	if len(last.sources) > 0 {
		t.Errorf("n1 still holds %v after its Pod moved", last.sources)
	}
	if got := followSources(w, "n2", immediately); len(got.sources) != 6 {
		t.Errorf("n2 received %v after the Pod moved to it, want 6 sources", got.sources)
	}
}

// movePod moves the Pod to n2.
func movePod(w *apitest.World) { w.Put(podWithSources("web", "n2")) }

func TestNamespacePolicyIsClearedWithLastPod(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "ns", Annotations: map[string]string{object.AnnotationHostPath: object.PolicyAllow}}})
	w.Put(podWithSources("web", "n1"))
	var policies [][]string
	err := w.Server.SourcesOf(t.Context(), "n1", func(msg *skeinv1.SourcesResponse) error {
		if p := msg.GetPolicy(); p != nil {
			policies = append(policies, p.GetAllows())
		}
		switch {
		case !msg.GetSynced():
		case len(policies) == 1:
			go movePod(w)
		default:
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) || len(policies) != 2 || !slices.Equal(policies[0], []string{object.AnnotationHostPath}) || len(policies[1]) != 0 {
		t.Errorf("got policies %q, %v; want the hostPath policy followed by an empty one", policies, err)
	}
}

func TestUnreadableSourceDoesNotBlockOthers(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply("apiVersion: v1\nkind: Secret\nmetadata: {name: all}\nstringData: {k: v}\n---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {k: v}\n"); err != nil {
		t.Fatal(err)
	}
	w.Put(podWithSources("web", "n1"))
	w.Server.Cfg.Sealer = nil
	if got := followSources(w, "n1", func(map[string]string) bool { return true }); names(got.sources) != "ConfigMap/conf" {
		t.Errorf("got %v, want only the ConfigMap", got.sources)
	}
}

// Follow serves only a fixed list of kinds, which excludes Secrets and ConfigMaps.
func TestNoNodeFollowsSecrets(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{object.KindSecret, object.KindConfigMap} {
		for _, index := range []string{"", object.NodeIndex("n1")} {
			if err := peer.MayFollow("n1", &skeinv1.Selector{Kind: kind, Index: index}); err == nil {
				t.Errorf("MayFollow(n1, %s %q) succeeded, want an error", kind, index)
			}
		}
	}
}

// SourceService must not be reachable through the client API.
func TestClientsCannotReachSources(t *testing.T) {
	w := apitest.New(t)
	srv := httptest.NewServer(w.Server.SocketHandler())
	defer srv.Close()
	stream, err := skeinv1connect.NewSourceServiceClient(connect.NewClient(connecthttp.NewTransport(srv.Client(), srv.URL))).Sources(t.Context(), &skeinv1.SourcesRequest{})
	if err := apitest.FirstError(stream, err); err == nil || connect.CodeOf(err) != connect.CodeUnimplemented {
		t.Errorf("root on the local socket: got %v, want Unimplemented", err)
	}
}

func TestPodsNeverReceiveRouterKeys(t *testing.T) {
	w := apitest.New(t)
	const secret = "\n---\n{apiVersion: v1, kind: Secret, metadata: {name: %s, namespace: skein-system}, stringData: {k: v}}"
	w.MustApply(fmt.Sprintf("{apiVersion: v1, kind: Namespace, metadata: {name: skein-system}}"+secret+secret, "router.ca", "pull"))
	pod := podWithSources("web", "n1")
	pod.Namespace = "skein-system"
	pod.Spec.Volumes[0].Secret.SecretName = "router.ca"
	w.Put(pod)
	if got := names(followSources(w, "n1", func(map[string]string) bool { return true }).sources); got != "Secret/pull" {
		t.Errorf("n1 received %q, want only Secret/pull", got)
	}
}
