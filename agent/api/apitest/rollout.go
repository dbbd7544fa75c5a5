package apitest

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Rollout is a World with the Deployment "web" of three replicas. Its methods write Revisions and
// status as the leader would.
type Rollout struct {
	*World
	Rollouts      skeinv1connect.RolloutServiceClient
	Web           *appsv1.Deployment
	Ref           *skeinv1.ObjectRef
	FirstRevision string // name of the first Revision, if the test has set it
}

// NewRollout marks t as parallel and returns a Rollout without Revisions.
func NewRollout(t *testing.T) *Rollout {
	w := New(t)
	w.MustApply(strings.Replace(WebManifest, "replicas: 2", "replicas: 3", 1))
	p := &Rollout{World: w, Rollouts: skeinv1connect.NewRolloutServiceClient(w.Dial(w.Server.SocketHandler(), "")), Ref: &skeinv1.ObjectRef{Kind: "deploy", Name: "web"}}
	p.Reload()
	return p
}

// Reload reads Web from the store again and returns it.
func (p *Rollout) Reload() *appsv1.Deployment {
	p.T.Helper()
	row, ok := p.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
	if !ok {
		p.T.Fatal("Deployment web not found")
	}
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		p.T.Fatal(err)
	}
	p.Web = d
	return d
}

// AddRevision changes the Deployment's image and records a completed rollout of a new Revision.
func (p *Rollout) AddRevision(number int64, image string, change func(*object.Revision)) *object.Revision {
	p.T.Helper()
	p.Web.Spec.Template.Spec.Containers[0].Image = image
	p.Web.Generation++
	hash := object.TemplateHash(&p.Web.Spec.Template)
	r := &object.Revision{
		ObjectMeta: metav1.ObjectMeta{
			Name: object.RevisionName("web", hash), Namespace: "default", UID: types.UID("r-" + image),
			CreationTimestamp: metav1.Time{Time: time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)},
			OwnerReferences:   []metav1.OwnerReference{object.ControllerRef(p.Web)}, Labels: map[string]string{object.LabelTemplateHash: hash},
		},
		Spec: object.RevisionSpec{Number: number, Template: *p.Web.Spec.Template.DeepCopy()},
	}
	r.Spec.Template.Labels[object.LabelTemplateHash] = hash
	if change != nil {
		change(r)
	}
	p.Put(r)
	p.SetProgress(object.ReasonComplete, "all replicas are of the newest revision and available")
	return r
}

// SetProgress sets the Progressing condition, with all replicas available.
func (p *Rollout) SetProgress(reason, message string) {
	p.T.Helper()
	p.Web.Status = appsv1.DeploymentStatus{
		ObservedGeneration: p.Web.Generation, Replicas: 3, UpdatedReplicas: 3, ReadyReplicas: 3, AvailableReplicas: 3,
		Conditions: []appsv1.DeploymentCondition{{Type: appsv1.DeploymentProgressing, Reason: reason, Message: message}},
	}
	p.Put(p.Web)
}

// Healthy marks a Revision as healthy.
func Healthy(r *object.Revision) { r.Status.Healthy = &metav1.Time{Time: time.Now()} }

// Failed marks a Revision as having failed because of a crash loop.
func Failed(r *object.Revision) {
	r.Status.Failure = &object.RevisionFailure{
		Reason: "CrashLoopBackOff", Message: "container web has ended twice, last with exit code 1 (Error)", Pod: "web-x", Node: "n1", Container: "web",
		Output: []string{"starting", "no database"}, Probe: []string{"GET http://10.64.0.2:8080/: connection refused"},
	}
}

// RollBack adds two healthy Revisions and a failed third, and records a rollback from the third to
// the second.
func (p *Rollout) RollBack(reason string) {
	p.AddRevision(1, "web:1", Healthy)
	good := p.AddRevision(2, "web:2", Healthy)
	bad := p.AddRevision(3, "web:3", Failed)
	text, err := json.Marshal(object.RollbackTarget{Wanted: bad.Hash(), Revision: good.Name, By: object.ByRollback})
	if err != nil {
		p.T.Fatal(err)
	}
	p.Web.Annotations = map[string]string{object.AnnotationRollbackTarget: string(text)}
	p.SetProgress(reason, "revision 3 was rolled back to revision 2: pod web-x, container web has ended twice, last with exit code 1 (Error)")
}
