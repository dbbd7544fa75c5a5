package clusterbackups

import (
	"cmp"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A backup includes the records that link projects with Docker. A project may be restored to the host from
// whose Docker it came, where both would run it on the same directories.

// currentDockerProjects returns the records, without the state of their checks and the guard's reports.
func (s *Server) currentDockerProjects() (out objects, _ error) {
	records, err := listOf[cluster.DockerProject](s, cluster.KindDockerProject, "")
	for _, d := range records {
		out = append(out, &cluster.DockerProject{
			ObjectMeta: metav1.ObjectMeta{Namespace: d.Namespace, Name: d.Name, UID: d.UID},
			Spec:       d.Spec, Status: dockerproject.Status{Disabled: d.Status.Disabled},
		})
	}
	return out, err
}

// omitDockersProjects leaves out the projects that this cluster does not own now. Their Pods could not
// start, and an unfinished move would give Docker the restored data as the newest.
func (r *restore) omitDockersProjects() error {
	projects, err := object.DockerProjects(r.Cfg.Consensus.Store())
	for _, p := range projects {
		isOfProject := func(obj object.Object) bool {
			_, isNamespace := obj.(*corev1.Namespace)
			if isNamespace {
				return obj.GetName() == p.Namespace
			}
			return obj.GetNamespace() == p.Namespace
		}
		reason, hint := p.Refusal()
		if reason == "" || !slices.ContainsFunc(r.objects, isOfProject) {
			continue
		}

		if cmp.Or(r.scope(), r.req.GetBackupNamespace()) == p.Namespace {
			return refuse(hint+", or restore it under another name with --into", "%s; nothing was changed", reason)
		}
		r.warn("namespace %s is not restored, because %s", p.Namespace, reason)
		r.objects = slices.DeleteFunc(r.objects, isOfProject)
	}
	return err
}

// restoreGuards gives skein the restored projects that came from Docker. It must follow their namespaces
// and precede their workloads. It changes no existing record.
func (r *restore) restoreGuards(ctx context.Context) error {
	for _, saved := range all[*cluster.DockerProject](r.objects) {
		if _, exists := r.Cfg.Consensus.Store().Get(object.KeyOf(saved)); exists {
			continue
		}

		p := saved.Project()
		runsInSkein := p.Phase.Owner() == dockerproject.OwnerSkein || r.objects.hasWorkloads(p.Namespace)
		if !runsInSkein {
			r.warn("Docker on node %s had project %s at the time of the backup, so its restored volumes may be outdated or incomplete", p.Node, p.Namespace)
			continue
		}

		r.describeGuard(p)
		if r.dryRun {
			continue
		}
		next := &cluster.DockerProject{ObjectMeta: r.newMeta(saved.Name), Revision: 1, Spec: saved.Spec, Status: saved.Status}
		next.Namespace = saved.Namespace
		next.Spec.Phase = dockerproject.Moved
		if _, err := r.Store.Change(ctx, r.Writer(ctx).From(store.FromRestore), store.Options{}, store.Creation(next)); err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) describeGuard(p *dockerproject.Project) {
	if p.Phase.Moving() {
		r.warn("the backup was created during %s, so Docker may have newer data", p.Move())
	}

	if _, exists := r.Node(p.Node); exists {
		r.warn("project %s belongs to skein after the restore, so node %s stops any of its containers that run in Docker", p.Namespace, p.Node)
		return
	}
	r.warn("project %s came from Docker on node %s, which is not in this cluster, so nothing keeps Docker from running it too", p.Namespace, p.Node)
}

func (list objects) hasWorkloads(namespace string) bool {
	return slices.ContainsFunc(list, func(obj object.Object) bool {
		kind := object.KindOf(obj)
		return obj.GetNamespace() == namespace && kind.Manifest && kind.PodTemplate != nil
	})
}
