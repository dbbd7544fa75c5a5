package moveout

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (c *command) readPods(ctx context.Context) error {
	pods, err := live.ListObjects[corev1.Pod](ctx, c.cluster, &skeinv1.GetRequest{Kind: "pods", AllNamespaces: true})
	c.pods = slices.DeleteFunc(pods, live.IsFinished)
	return err
}

// checkNeighbors refuses a plan that would replace the data of another project. In skein, two projects have
// separate claims for one path or one name, which Docker would store in one place.
func (c *command) checkNeighbors(p *plan) error {
	for i := range p.volumes {
		if err := c.checkPods(p, &p.volumes[i]); err != nil {
			return err
		}
		if err := c.checkPlans(p, &p.volumes[i]); err != nil {
			return err
		}
	}
	p.dropSkipped()

	for _, pod := range c.pods {
		if pod.Namespace == p.namespace && pod.Labels[compose.PartOf] != p.namespace {
			p.warn("pod %s is not part of the Compose project, but stops too; no Pod of its namespace starts while Docker has the project", pod.Name)
		}
	}
	return nil
}

const hintShared = `save the volume with "skein volume backup", remove its mount from the Compose file, and apply that`

func (c *command) checkPods(p *plan, v *volume) error {
	if v.written == "" {
		return nil
	}

	isReplaced := func(m live.Mount) bool {
		return m.HostPath != "" && volumeswap.Contains(v.Path, resolveLinks(m.HostPath))
	}
	for _, pod := range c.pods {
		namespace := pod.Namespace
		if namespace == p.namespace || pod.Spec.NodeName != c.Node || !slices.ContainsFunc(live.Mounts(&pod.Spec), isReplaced) {
			continue
		}
		if !p.skipReadOnly(v, namespace) {
			return clierr.Failed(hintShared, "volume %s would replace %s, where pod %s/%s has its files", v.Claim, v.Path, namespace, pod.Name)
		}
	}
	return nil
}

func (c *command) checkPlans(p *plan, v *volume) error {
	for _, other := range c.planned {
		for i := range other.volumes {
			theirs := &other.volumes[i]
			if !v.overlaps(*theirs) {
				continue
			}

			skipsOurs := p.skipReadOnly(v, other.namespace)
			skipsTheirs := other.skipReadOnly(theirs, p.namespace)
			if !skipsOurs && !skipsTheirs {
				return clierr.Failed(hintShared, "volume %s and volume %s of project %s would both be written to %s",
					v.Claim, theirs.Claim, other.namespace, v.destination())
			}
		}
		other.dropSkipped()
	}
	return nil
}

func (v volume) overlaps(other volume) bool {
	if v.written != "" && other.written != "" {
		return volumeswap.Contains(v.Path, other.Path) || volumeswap.Contains(other.Path, v.Path)
	}
	isShared := v.Shared != "" && v.Shared == other.Shared
	return v.Name != "" && v.Name == other.Name && !isShared
}

// skipReadOnly leaves a shared path alone if it exists, and the project has only read its copy. It reports
// whether the volume is skipped.
func (p *plan) skipReadOnly(v *volume, sharedWith string) bool {
	if v.skipped {
		return true
	}
	mayBeWritten := slices.ContainsFunc(p.services, func(s service) bool {
		return slices.ContainsFunc(s.mounts, func(m live.Mount) bool { return m.Claim == v.Claim && !m.ReadOnly })
	})
	if v.written == "" || isMissing(v.Path) || mayBeWritten || !p.isMounted(v.Claim) {
		return false
	}

	v.skipped = true
	p.warn("the read-only volume %s is not written, because project %s also uses %s", v.Claim, sharedWith, v.Path)
	return true
}
