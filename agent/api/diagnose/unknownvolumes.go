package diagnose

import (
	"fmt"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxUnknownVolumes limits the volumes that status lists. It lists the next ones once these are adopted.
const maxUnknownVolumes = 20

// An unknownVolume is a volume on a node's disk that the cluster does not know.
type unknownVolume struct {
	*skeinv1.UnknownVolume
	superseded bool // its claim has better data
}

// rankedUnknownVolumes returns the unknown volumes, with the superseded ones last.
func (dg *Diagnoser) rankedUnknownVolumes() []unknownVolume {
	var current, superseded []unknownVolume
	volumes := dg.UnknownVolumes()
	for _, v := range volumes {
		if dg.Store.Volumes().IsSuperseded(v, volumes) {
			superseded = append(superseded, unknownVolume{UnknownVolume: v, superseded: true})
		} else {
			current = append(current, unknownVolume{UnknownVolume: v})
		}
	}
	return append(current, superseded...)
}

func (o *Overview) addUnknownVolumes(volumes []unknownVolume) {
	o.Warnings = append(o.Warnings, unknownVolumeWarnings(volumes)...)
	for _, v := range volumes {
		if !v.superseded {
			o.UnknownVolumes++
		}
	}
}

// unknownVolumeWarnings describes the volumes. It suggests no adoption that would replace better data.
func unknownVolumeWarnings(volumes []unknownVolume) (warnings []string) {
	for _, v := range volumes[:min(len(volumes), maxUnknownVolumes)] {
		advice := adoptionAdvice(v.UnknownVolume)
		if v.superseded {
			advice = "the claim has other data, so delete that directory once you no longer need it"
		}
		warnings = append(warnings, describeUnknown(v.UnknownVolume)+"; "+advice)
	}

	if more := len(volumes) - maxUnknownVolumes; more > 0 {
		warnings = append(warnings, fmt.Sprintf("%d more volumes on the nodes' disks are unknown to the cluster", more))
	}
	return warnings
}

func describeUnknown(v *skeinv1.UnknownVolume) string {
	subject := "a volume without a readable name"
	if v.GetClaim() != "" {
		subject = "volume " + v.GetNamespace() + "/" + v.GetClaim()
	}
	if v.GetDeleted() {
		subject = "the deleted " + subject
	}
	if v.GetSource() != "" {
		subject += fmt.Sprintf(" (%q)", v.GetSource())
	}
	return fmt.Sprintf("node %s has %s, which the cluster does not know, in %s", v.GetNode(), subject, v.GetPath())
}

func adoptionAdvice(v *skeinv1.UnknownVolume) string {
	switch {
	case v.GetProblem() != "":
		return "it cannot be adopted, because " + v.GetProblem()
	case v.GetClaim() == "":
		return `to adopt it, pass a claim and its namespace to "skein volume undelete" with --volume ` + v.GetVolume()
	}
	return fmt.Sprintf(`adopt it with "skein volume undelete %s -n %s --volume %s"`, v.GetClaim(), v.GetNamespace(), v.GetVolume())
}
