package agenttest

import (
	"strings"
	"testing"
)

// The undo of a trial would revert the volume, and with it the writes of the other Pod.
func TestTrialRefusesOutsideWriterOfReadOnlyVolume(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = `{services: {worker: {volumes: ["inbox:/inbox:ro"]}}, volumes: {inbox: {}}}`
		b.deploy("1")
		writer := strings.Replace(blogVisitor, "claimName: db", "claimName: inbox", 1)
		b.manage("apply", "-f", b.writeFile("writer.yaml", writer))

		b.expectNoTrial("pod visitor also mounts persistentvolumeclaim/inbox")
	})
}
