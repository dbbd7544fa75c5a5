package agenttest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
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

// A service without a health check is available only a while after it is ready.
func TestTrialFollowsUndoneTrialAtOnce(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = `{x-skein: {trial: {settle: 1s}}, services: {worker: {healthcheck: {disable: true}}, web: {healthcheck: {disable: true}}}}`
		b.deploy("1")
		b.registry.push("app:2", "0"+flawMark+shopMigrate)

		b.expectExit(b.launchApply(b.owner, "2", "--trial"), exitRolledBack)
		b.expectExit(b.launchApply(b.owner, "3", "--trial"), 0)
		b.expectText(b.manage("rollout", "history", "--revision", "4"), "undo to release 2", "succeeded")
	})
}

func TestUndoWithTheIDOfTheTrialIsRefused(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		apply := b.tryHalfway(blogMigration)
		h, err := object.ReadHistory(b.stores.latest(), object.ProjectHistoryKey(blogName))
		b.check(err)

		b.callAPI(func(ctx context.Context, client *apiClient) error {
			_, err = client.UndoRelease(ctx, &skeinv1.UndoReleaseRequest{
				Namespace: blogName, Id: h.Trial.ID, To: 1, Confirmed: &skeinv1.UndoPlan{From: 2, To: 1},
			})
			return nil
		})
		b.expectText(fmt.Sprint(err), "the ID of the trial")
		b.expectExit(apply, 0)
	})
}
