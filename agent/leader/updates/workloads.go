package updates

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// workloadRows returns a project's services, followed by its tasks.
func (c *Controller) workloadRows(namespace string) []*state.Row {
	inProject := object.LabelIndex(release.LabelProject, namespace)
	runsOnce := object.LabelIndex(release.LabelComponent, release.ComponentOnce)

	var services, scheduled, once []*state.Row
	for _, k := range object.Kinds() {
		switch {
		case k.PodTemplate == nil, k.Name == object.KindPod:
		case k.Pods.RollOut == object.Yes:
			services = append(services, c.term.Store.List(k.Name, namespace, inProject)...)
		case k.Runs != nil:
			scheduled = append(scheduled, c.term.Store.List(k.Name, namespace, inProject)...)
		case k.Ended != nil:
			once = append(once, c.term.Store.List(k.Name, namespace, runsOnce)...)
		}
	}
	return slices.Concat(services, scheduled, once)
}

// observeWorkloads records how the project uses each of its Images. A task counts only if no service has
// its image, because a migration stays complete when its release fails or its service is stopped.
func (c *Controller) observeWorkloads(p *project, rows []*state.Row) error {
	var hasServices, serves bool
	active := map[string]bool{}
	for _, row := range rows {
		workload, err := object.DecodeAny(row)
		if err != nil {
			return err
		}
		template, err := c.runningTemplate(workload)
		if err != nil {
			return err
		}

		runs := !isStopped(workload)
		isTask := object.KindOf(workload).Pods.RollOut != object.Yes
		if !isTask {
			hasServices = true
			serves = serves || runs
		} else if hasServices && !serves {
			runs = false
		}

		for written, digest := range object.DigestsByReference(template.Meta.Annotations) {
			reference := podspec.FamiliarImage(written)
			image := p.image(reference)
			if image == nil {
				if !strings.Contains(reference, "@") && !object.IsPushedImage(c.term.Store, row.Key.Namespace, reference, digest) {
					p.Unfollowed = append(p.Unfollowed, reference)
				}
				continue
			}
			p.users[reference] = append(p.users[reference], template.Spec)
			if _, label := autoupdate.LabelLimit(template.Meta.Labels); label != "" && !p.labelsApplied {
				image.OptOut = label
			}
			if isTask && len(image.Digests) > 0 {
				continue
			}
			image.Digests = append(image.Digests, digest)
			image.Pushed = image.Pushed || object.IsPushedImage(c.term.Store, row.Key.Namespace, reference, digest)
			active[reference] = active[reference] || runs
			image.Stopped = !active[reference]
		}
	}

	slices.Sort(p.Unfollowed)
	p.Unfollowed = slices.Compact(p.Unfollowed)
	return nil
}

func isStopped(workload object.Object) bool {
	if d, ok := workload.(*appsv1.Deployment); ok {
		return d.Spec.Replicas != nil && *d.Spec.Replicas == 0 && !autoscaling.Asleep(d)
	}
	if field := object.KindOf(workload).Suspend; field != nil {
		suspended := *field(workload)
		return suspended != nil && *suspended
	}
	return false
}

// runningTemplate returns the template of a workload's Pods. A Deployment that was rolled back still has
// the one that failed.
func (c *Controller) runningTemplate(workload object.Object) (template object.PodTemplate, err error) {
	if target := kind.JSONAnnotation[object.RollbackTarget](workload, object.AnnotationRollbackTarget); target != nil {
		if row, ok := c.term.Store.Get(state.Key{Kind: object.KindRevision, Namespace: workload.GetNamespace(), Name: target.Revision}); ok {
			workload, err = object.DecodeAny(row)
		}
	}
	if err != nil {
		return template, err
	}

	template, _ = object.PodTemplateOf(workload)
	return template, nil
}

// pullKeys returns the credentials with which Pods pull their images. Like a node, it skips Secrets that
// are missing or have another type.
func (c *Controller) pullKeys(namespace string, pods []*corev1.PodSpec) (keys [][]byte, _ error) {
	names, err := c.pullSecrets(namespace, pods)
	if err != nil {
		return nil, err
	}

	fields := map[corev1.SecretType]string{
		corev1.SecretTypeDockerConfigJson: corev1.DockerConfigJsonKey, corev1.SecretTypeDockercfg: corev1.DockerConfigKey,
	}
	for _, name := range names {
		row, ok := c.term.Store.Get(state.Key{Kind: object.KindSecret, Namespace: namespace, Name: name})
		if !ok {
			continue
		}
		secret, err := object.OpenSecret(row, c.term.Sealer)
		if err != nil {
			return nil, err
		}
		if field, ok := fields[secret.Type]; ok {
			keys = append(keys, secret.Data[field])
		}
	}
	return keys, nil
}

func (c *Controller) pullSecrets(namespace string, pods []*corev1.PodSpec) (names []string, _ error) {
	for _, pod := range pods {
		secrets := pod.ImagePullSecrets
		row, ok := c.term.Store.Get(state.Key{Kind: object.KindServiceAccount, Namespace: namespace, Name: core.AccountOf(pod)})
		if ok && len(secrets) == 0 {
			account, err := object.Decode[corev1.ServiceAccount](row)
			if err != nil {
				return nil, err
			}
			secrets = account.ImagePullSecrets
		}

		for _, secret := range secrets {
			if !slices.Contains(names, secret.Name) {
				names = append(names, secret.Name)
			}
		}
	}
	return names, nil
}
