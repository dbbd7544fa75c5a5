package podspec

import (
	"fmt"
	"strconv"
	"strings"
)

// AnnotationFileOwners, on a Pod or template, sets the owner of a volume's files that are not
// world-readable, as VOLUME=UID:GID,…. It preserves the ownership of files that a Compose file
// mounts. If a container runs as a non-root user, that user owns the files instead.
const AnnotationFileOwners = "compose.skein.dev/file-owners"

// FileOwner returns the user and group IDs that own a volume's files, or nil if none are set.
func FileOwner(annotations map[string]string, volume string) (ids []uint32, err error) {
	for entry := range strings.SplitSeq(annotations[AnnotationFileOwners], ",") {
		name, owner, _ := strings.Cut(entry, "=")
		if name != volume {
			continue
		}
		user, group, _ := strings.Cut(owner, ":")
		for _, text := range []string{user, group} {
			id, err := strconv.ParseUint(text, 10, 31)
			if err != nil {
				return nil, fmt.Errorf("annotation %s has an invalid entry %q: must be VOLUME=UID:GID", AnnotationFileOwners, entry)
			}
			ids = append(ids, uint32(id))
		}
		return ids, nil
	}
	return nil, nil
}
