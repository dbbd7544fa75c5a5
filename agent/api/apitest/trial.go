package apitest

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// PutTrial stores a trial of the project in a namespace, and the Closure that it calls for. A nil trial
// opens the project.
func (w *World) PutTrial(namespace string, trial *release.Trial) {
	w.T.Helper()
	meta := metav1.ObjectMeta{Namespace: namespace, Name: release.ProjectHistory, UID: "trial"}
	key := object.ClosureKey(namespace)

	if trial.Stage() != "" {
		w.Put(&release.Closure{ObjectMeta: meta, Stage: trial.Stage(), Claims: trial.Claims})
	} else if row, closed := w.Consensus.Store().Get(key); closed {
		if _, err := w.Consensus.Commit(w.T.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Remove(row, time.Now())}}); err != nil {
			w.T.Fatal(err)
		}
	}
	w.Put(&release.History{ObjectMeta: meta, Trial: trial})
}
