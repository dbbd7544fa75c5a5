package plan

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

func meta(name, service string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, UID: types.UID(name), Labels: map[string]string{release.LabelService: service}}
}

func template(image string, claims []string) corev1.PodTemplateSpec {
	spec := corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image}}}
	for _, claim := range claims {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
		spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: claim})
	}
	return corev1.PodTemplateSpec{Spec: spec}
}

func deployment(name, image string, claims ...string) object.Object {
	return &appsv1.Deployment{ObjectMeta: meta(name, name), Spec: appsv1.DeploymentSpec{Template: template(image, claims)}}
}

func job(name, image string, claims ...string) object.Object {
	return &batchv1.Job{ObjectMeta: meta(name, name), Spec: batchv1.JobSpec{Template: template(image, claims)}}
}

func published(service string, port int32) object.Object {
	spec := corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: port}}}
	return &corev1.Service{ObjectMeta: meta(service+"-port", service), Spec: spec}
}

func needs(service string, condition depgraph.Condition) []depgraph.Edge {
	return []depgraph.Edge{{On: service, Container: "main", Condition: condition}}
}

// A project carries out the planner's actions at once, and logs them. A service that is written stays
// Progressing until the test says otherwise.
type project struct {
	t    *testing.T
	run  *release.Run
	seen Observed
	log  []string
}

// begin starts a release of a healthy project. It derives the changes from in.Live and in.Desired.
func begin(t *testing.T, in Input) *project {
	t.Helper()
	p := &project{t: t, seen: Observed{Now: time.Unix(1, 0), Services: map[string]Status{}, Undeleted: map[string]bool{}}}
	for _, w := range in.Live.Workloads() {
		p.seen.Undeleted[string(w.GetUID())] = true
		p.seen.Services[ServiceOf(w)] = Status{Program: ProgramOf(w), Images: ImagesOf(w), Health: Healthy, Available: true, Running: true}
	}

	for _, obj := range in.Desired {
		if live := in.Live.Find(RefOf(obj)); live == nil {
			in.Writes = append(in.Writes, release.Change{Ref: RefOf(obj), Action: manifest.Created})
		} else if !reflect.DeepEqual(live, obj) {
			in.Writes = append(in.Writes, release.Change{Ref: RefOf(obj), Action: manifest.Configured})
		}
	}
	for _, obj := range in.Live {
		if in.Desired.Find(RefOf(obj)) == nil {
			in.Deletes = append(in.Deletes, release.Change{Ref: RefOf(obj), UID: string(obj.GetUID())})
		}
	}

	in.Seen = p.seen.Services
	p.run = Compile(in)
	p.run.Previous = 1
	if in.Undo {
		p.run.Target = 1
	}
	p.advance()
	return p
}

func (p *project) advance() {
	p.t.Helper()
	for range 100 {
		next, actions := Next(p.run, p.seen)
		stored := reflect.DeepEqual(next, p.run)
		p.run = next

		if stored && reflect.DeepEqual(actions, Actions{}) {
			return
		}
		if stored {
			p.act(actions)
		}
	}
	p.t.Fatalf("the planner does not come to rest: %q", p.log)
}

func (p *project) act(a Actions) {
	for _, service := range a.StopPods {
		p.log = append(p.log, "stop "+service)
		p.seen.Services[service] = Status{Program: p.seen.Services[service].Program}
	}
	for _, change := range a.Delete {
		p.log = append(p.log, "delete "+change.Name)
		delete(p.seen.Undeleted, change.UID)
		p.seen.Leftovers = append(p.seen.Leftovers, Leftover{Service: change.Name, Writes: true})
	}

	for _, claim := range a.Files {
		f := p.run.File(claim)
		f.State = map[release.FileState]release.FileState{release.FileWriting: release.FileWritten, release.FileReturning: release.FileReturned}[f.State]
		p.log = append(p.log, f.Path+" "+string(f.State))
	}

	for _, service := range a.Write {
		p.write("write", p.run.Step(service), release.StepUpdating)
	}
	for _, service := range a.Return {
		p.write("return", p.run.Step(service), release.StepRecovering)
	}

	if a.CleanUp {
		p.log = append(p.log, "clean up "+names(p.run.Cleanup))
		p.run.Cleanup = nil
	}
}

func (p *project) write(verb string, s *release.Step, state release.StepState) {
	if s.Service == "" {
		s.State = release.StepUpdated
		return
	}

	p.log = append(p.log, verb+" "+s.Service)
	s.State = state
	s.Program = verb
	p.seen.Services[s.Service] = Status{Program: s.Program, Running: true}
}

func names(changes []release.Change) string {
	var list []string
	for _, change := range changes {
		list = append(list, change.Name)
	}
	slices.Sort(list)
	return strings.Join(list, ",")
}

// observe sets the state of a service, and lets the planner react.
func (p *project) observe(service string, status Status) {
	p.t.Helper()
	status.Program = p.seen.Services[service].Program
	p.seen.Services[service] = status
	p.advance()
}

func (p *project) ready(services ...string) {
	p.t.Helper()
	for _, service := range services {
		p.observe(service, Status{Health: Healthy, Available: true, Running: !p.run.Step(service).IsJob()})
	}
}

// wantActions checks the actions since its last call.
func (p *project) wantActions(want ...string) {
	p.t.Helper()
	if diff := cmp.Diff(want, p.log); diff != "" {
		p.t.Errorf("actions (-want +got):\n%s", diff)
	}
	p.log = nil
}

func (p *project) wantOutcome(outcome release.Outcome, summary string) {
	p.t.Helper()
	if p.run.Outcome() != outcome || p.run.Summary() != summary {
		p.t.Errorf("the outcome is %q (%s), want %q (%s)", p.run.Outcome(), p.run.Summary(), outcome, summary)
	}
}
