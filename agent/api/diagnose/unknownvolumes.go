package diagnose

import (
	"fmt"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxUnknownVolumes limits the volumes that status lists. It lists the next ones once these are adopted.
const maxUnknownVolumes = 20

// unknownVolumeWarnings describes the volumes on the nodes' disks that the cluster does not know.
func unknownVolumeWarnings(volumes []*skeinv1.UnknownVolume) (warnings []string) {
	for _, v := range volumes[:min(len(volumes), maxUnknownVolumes)] {
		warnings = append(warnings, unknownVolumeWarning(v))
	}
	if more := len(volumes) - maxUnknownVolumes; more > 0 {
		warnings = append(warnings, fmt.Sprintf("%d more volumes on the nodes' disks are unknown to the cluster", more))
	}
	return warnings
}

func unknownVolumeWarning(v *skeinv1.UnknownVolume) string {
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
	text := fmt.Sprintf("node %s has %s, which the cluster does not know, in %s; ", v.GetNode(), subject, v.GetPath())

	switch {
	case v.GetProblem() != "":
		return text + "it cannot be adopted, because " + v.GetProblem()
	case v.GetClaim() == "":
		return text + `to adopt it, pass a claim and its namespace to "skein volume undelete" with --volume ` + v.GetVolume()
	}
	return text + fmt.Sprintf(`adopt it with "skein volume undelete %s -n %s --volume %s"`, v.GetClaim(), v.GetNamespace(), v.GetVolume())
}
