package compose

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// imageMounts returns an anonymous volume for each VOLUME in a service's image that no other mount
// replaces.
func (c *converter) imageMounts(s types.ServiceConfig, mounts []volumeMount) []volumeMount {
	image := c.image(s)
	if image == nil || c.runsOnce(s) && !c.isVolumesFromSource(s) { // a Job's container is not restarted
		return nil
	}
	var out []volumeMount
	for _, target := range image.Volumes {
		tmpfs := slices.ContainsFunc(s.Tmpfs, func(line string) bool {
			at, _, _ := strings.Cut(line, ":")
			return cleanTarget(at) == target
		})
		special := target == "/" || slices.ContainsFunc([]string{"/proc/", "/sys/", "/dev/"}, func(dir string) bool { return strings.HasPrefix(target+"/", dir) })
		if tmpfs || special || slices.ContainsFunc(mounts, func(m volumeMount) bool { return c.replacesVolume(m, target) }) {
			continue
		}
		out = append(out, volumeMount{
			ServiceVolumeConfig: types.ServiceVolumeConfig{Type: types.VolumeTypeVolume, Target: target},
			owner:               s, at: c.sources.at("services", s.Name, "image"), fromImage: true,
		})
	}
	return out
}

// replacesVolume reports whether m takes the place of the image's VOLUME at target. If a parent
// directory of the VOLUME is mounted, Docker always nests an anonymous volume inside that mount.
// skein does so only if the mount is a local directory, such as a source tree that contains
// node_modules. In other mounts, and in claims created by older releases, a nested volume would
// hide existing data.
func (c *converter) replacesVolume(m volumeMount, target string) bool {
	switch {
	case m.Target == target:
		return true
	case !strings.HasPrefix(target, m.Target+"/") || m.Type == types.VolumeTypeTmpfs:
		return false
	case c.isPlaced(m): // as in Docker, whose data it may continue with
		return false
	case !c.isLocal(m):
		return true
	}
	root, ok := c.containingRoot(m.Source)
	return ok && (m.ReadOnly || !strings.HasPrefix(c.claimName(root.source), preferredName(root.source)))
}

func (c *converter) isVolumesFromSource(s types.ServiceConfig) bool {
	return slices.ContainsFunc(c.allServices(), func(other types.ServiceConfig) bool {
		return slices.ContainsFunc(other.VolumesFrom, func(line string) bool {
			from, _, ok := c.volumesFrom(line)
			return ok && from.Name == s.Name
		})
	})
}

// anonymousVolume adds the volume for an anonymous mount to the Pod and returns the volume's name.
// A service that inherits the mount through volumes_from shares the volume of the first replica of
// the service that declares it.
func (p *pod) anonymousVolume(m volumeMount) string {
	source := anonymousSource(m.owner.Name, m.Target)
	options := volumeOptions(m)
	options.PerReplica = !m.inherited && !p.c.hasOwnWriters(m)
	if isGlobal(m.owner) && p.c.claims.names[source] == "" {
		p.c.warn(m.at, "the anonymous volume at %s is emptied when a Pod of a global service is replaced; mount a "+
			"host directory to keep the data", m.Target)
		options.PerReplica = false
		volume := p.volume(preferredName(source), ephemeralVolume())
		p.setOptions(volume, options)
		return volume
	}
	want := claimSpec{Claim: Claim{Source: source, At: m.at}, annotations: map[string]string{mountopts.AnnotationReserve: smallReservation}}
	claim, _ := p.c.addClaim(want)
	if m.fromImage && !m.inherited {
		added := &p.c.out.Claims[slices.IndexFunc(p.c.out.Claims, func(c Claim) bool { return c.Name == claim })]
		added.App = p.app
		added.Container = objectName(m.owner.Name)
		added.Target = m.Target
	}
	return p.claimVolume(claim, m, options)
}

// InspectedImages reports whether the converter inspected a Pod's images for VOLUMEs, given the
// Pod's annotations.
func InspectedImages(annotations map[string]string) bool {
	return annotations[imageDigestsAnnotation] != ""
}

// ephemeralVolume returns a volume source for a claim that is deleted with its Pod.
func ephemeralVolume() corev1.VolumeSource {
	annotations := map[string]string{defaultSizeAnnotation: claimSize, mountopts.AnnotationReserve: smallReservation}
	template := &corev1.PersistentVolumeClaimTemplate{ObjectMeta: metav1.ObjectMeta{Annotations: annotations}, Spec: sizedClaim(corev1.PersistentVolumeClaimSpec{}, claimSize)}
	return corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: template}}
}

// RenewAnonymousVolumes replaces the anonymous volumes in the spec of a one-off Pod with new ones,
// so that the Pod does not share them with its service.
func RenewAnonymousVolumes(spec, annotations map[string]any) {
	text, _ := annotations[mountopts.Annotation].(string)
	options, _ := mountopts.Parse(text) // the node reports errors
	volumes, _ := spec["volumes"].([]any)
	for i, volume := range volumes {
		if name, _ := nestedObject(volume)["name"].(string); options[name].PerReplica {
			volumes[i] = apifields.Encode(corev1.Volume{Name: name, VolumeSource: ephemeralVolume()})
		}
	}
}
