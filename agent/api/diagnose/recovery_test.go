package diagnose_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestWaitForHeldServiceEndsWithTheReason(t *testing.T) {
	t.Parallel()
	w := apitest.Start(t)
	web := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop", UID: "d"}}
	web.Spec.Template.Labels = map[string]string{release.LabelProject: "shop", release.LabelService: "web"}
	w.Put(web)

	hold, err := object.HoldProject(w.Consensus.Store(), "shop", nil, "release 2 has run", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: hold}); err != nil {
		t.Fatal(err)
	}

	ref := &skeinv1.ObjectRef{Kind: "deployment", Namespace: "shop", Name: "web"}
	got, err := w.Server.Diagnoser.ProgressOf(*object.KindsByName[object.KindDeployment], ref, &skeinv1.AwaitRequest{})
	if err != nil || got.ExitCode == 0 || !strings.Contains(got.Error, "release 2 has run") || !strings.Contains(got.Error, "skein apply -p shop") {
		t.Errorf("got %+v, %v; want a failure with the reason and the remedy", got, err)
	}
}
