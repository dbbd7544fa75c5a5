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

// namingPod is a Pod on a node that names Secrets and ConfigMaps in every way.
func namingPod(name, node string) *corev1.Pod {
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

// A listener hears what a node is told, and gives up when it has heard enough.
type listener struct {
	have    map[string]string
	said    int
	enough  func(have map[string]string) bool
	stopped error
}

var errEnough = errors.New("enough")

func (l *listener) hear(msg *skeinv1.SourcesResponse) error {
	if src := msg.GetPut(); src != nil && src.GetKey().GetName() != object.TokenIssuer.Name { // which every node is told
		l.said++
		l.have[src.GetKey().GetKind()+"/"+src.GetKey().GetName()] = string(src.GetData()["k"])
	}
	if key := msg.GetDelete(); key != nil {
		delete(l.have, key.GetKind()+"/"+key.GetName())
	}
	if msg.GetSynced() && l.enough(l.have) {
		return errEnough
	}
	return nil
}

func followSources(w *apitest.World, node string, enough func(map[string]string) bool) *listener {
	w.T.Helper()
	l := &listener{have: map[string]string{}, enough: enough}
	if l.stopped = w.Server.SourcesOf(w.T.Context(), node, l.hear); !errors.Is(l.stopped, errEnough) {
		w.T.Fatal(l.stopped)
	}
	return l
}

func names(have map[string]string) string {
	var out []string
	for k := range have {
		out = append(out, k)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestANodeIsToldWhatItsOwnPodsNameAndNothingElse(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"pull", "mounted", "projected", "all", "one", "other"} {
		if _, err := w.Apply(fmt.Sprintf("apiVersion: v1\nkind: Secret\nmetadata: {name: %s}\nstringData: {k: %s}\n", name, apitest.SecretValue+name)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {k: v}\n---\napiVersion: v1\nkind: Namespace\nmetadata: {name: apart}\n---\napiVersion: v1\nkind: Secret\nmetadata: {name: mounted, namespace: apart}\nstringData: {k: apart}\n"); err != nil {
		t.Fatal(err)
	}
	w.Put(namingPod("web", "n1"))
	atOnce := func(map[string]string) bool { return true }
	got := followSources(w, "n1", atOnce)
	if want := "ConfigMap/conf Secret/all Secret/mounted Secret/one Secret/projected Secret/pull"; names(got.have) != want || got.have["Secret/mounted"] != apitest.SecretValue+"mounted" {
		t.Errorf("n1 is told %v, want %s", got.have, want)
	}
	for _, liar := range []string{"n2", "", "n1 ", "n"} { // whatever it says, its certificate names it
		if got := followSources(w, liar, atOnce); len(got.have) > 0 || got.said > 0 {
			t.Errorf("%q, which runs no Pod, is told %v", liar, got.have)
		}
	}
	moved := false
	last := followSources(w, "n1", func(have map[string]string) bool {
		if !moved {
			moved = true
			go movePod(w) // it comes while the node listens
			return false
		}
		return len(have) == 0
	})
	if len(last.have) > 0 {
		t.Errorf("n1, whose Pod has moved, holds %v", last.have)
	}
	if got := followSources(w, "n2", atOnce); len(got.have) != 6 {
		t.Errorf("n2, which has the Pod now, is told %v", got.have)
	}
}

// movePod has the Pod run on another node.
func movePod(w *apitest.World) { w.Put(namingPod("web", "n2")) }

func TestANodeForgetsWhatANamespaceAllowedOnceItHasNoPodThere(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "ns", Annotations: map[string]string{object.AnnotationHostPath: object.PolicyAllow}}})
	w.Put(namingPod("web", "n1"))
	var told [][]string
	err := w.Server.SourcesOf(t.Context(), "n1", func(msg *skeinv1.SourcesResponse) error {
		if p := msg.GetPolicy(); p != nil {
			told = append(told, p.GetAllows())
		}
		switch {
		case !msg.GetSynced():
		case len(told) == 1:
			go movePod(w)
		default:
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) || len(told) != 2 || !slices.Equal(told[0], []string{object.AnnotationHostPath}) || len(told[1]) != 0 {
		t.Errorf("it was told %q, %v", told, err)
	}
}

func TestASourceThatCannotBeOpenedHoldsUpNoOther(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply("apiVersion: v1\nkind: Secret\nmetadata: {name: all}\nstringData: {k: v}\n---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {k: v}\n"); err != nil {
		t.Fatal(err)
	}
	w.Put(namingPod("web", "n1"))
	w.Server.Cfg.Sealer = nil
	if got := followSources(w, "n1", func(map[string]string) bool { return true }); names(got.have) != "ConfigMap/conf" {
		t.Errorf("told %v", got.have)
	}
}

// The kinds that a follow stream gives are a list of their own: Secrets are none.
func TestNoNodeFollowsSecrets(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{object.KindSecret, object.KindConfigMap} {
		for _, index := range []string{"", object.NodeIndex("n1")} {
			if err := peer.MayFollow("n1", &skeinv1.Selector{Kind: kind, Index: index}); err == nil {
				t.Errorf("n1 may follow %s %q", kind, index)
			}
		}
	}
}

// What nodes are told is behind no door that people reach.
func TestPeopleReachNoSources(t *testing.T) {
	w := apitest.New(t)
	srv := httptest.NewServer(w.Server.Socket())
	defer srv.Close()
	stream, err := skeinv1connect.NewSourceServiceClient(connect.NewClient(connecthttp.NewTransport(srv.Client(), srv.URL))).Sources(t.Context(), &skeinv1.SourcesRequest{})
	if err := apitest.FirstError(stream, err); err == nil || connect.CodeOf(err) != connect.CodeUnimplemented {
		t.Errorf("root, by the local socket: %v, want unimplemented", err)
	}
}
