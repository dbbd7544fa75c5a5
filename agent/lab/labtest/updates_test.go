//go:build lab

package labtest

import (
	"errors"
	"slices"
	"testing"
)

// "make lab-updates" runs the tests whose names begin with TestShopUpdate.

func TestShopUpdateThatCrashesOnOneServer(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 1, update: "auto"})
	s.skipBadVersion("crashes", "service web failed")
}

func TestShopUpdateThatCrashesOnThreeServers(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 3, update: "auto"})
	s.skipBadVersion("crashes", "service web failed")
}

func TestShopUpdateThatAnswers500OnOneServer(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 1, update: "auto", unchecked: true})
	s.skipBadVersion("answers-500", "responds with status 500")
}

func TestShopUpdateThatAnswers500OnThreeServers(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 3, update: "auto", unchecked: true})
	s.skipBadVersion("answers-500", "responds with status 500")
}

// skipBadVersion publishes a version 2 that destroys the data and fails, and then a good version 3.
func (s *updatedShop) skipBadVersion(behavior, failedCheck string) {
	plainApply := func() { s.show("apply", "-f", updatedFile) }

	s.customer.measureHarmless("version 2 is undone", func() {
		s.publish(2, behavior)
		s.awaitNotice("failed and was undone", failedCheck, "dropped the orders", "could not send mail", "no acknowledged write was lost")
	})
	s.expectNoMail()
	s.expectNoChange("apply after the undo", plainApply)
	s.expectNoChange("version 2 is published again", func() {
		s.publish(2, behavior) // an index gets another digest
		s.customer.awaitService(15)
	})
	s.expectVersion("1", "1")

	s.customer.measureHarmless("version 3 is installed", func() {
		s.publish(3, "good")
		s.awaitNotice("was updated")
	})
	s.expectNoChange("apply after the update", plainApply)
	s.expectVersion("3", "1 3")
	s.show("rollout", "history", "-p", "shop")
}

func TestShopUpdateWithMigrationThatOutlastsHeldRequests(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 1, update: "auto"})
	outage := s.customer.measure("slow migration", func() {
		s.publish(2, "slow")
		s.awaitNotice("was updated", "requests failed once they had waited for 2m0s")
	})
	s.expectVersion("2", "1 2")
	s.expectNoChange("after the pause", func() { s.customer.awaitService(15) })

	if len(outage.orders.failures) == 0 {
		t.Error("no order has timed out")
	}
	stored := s.customer.orders.stored(drillShop)
	if slices.ContainsFunc(outage.orders.failures, func(item customerItem) bool { return stored[item.number] }) {
		t.Error("the shop has stored an order that it has refused")
	}

	timedOut := func(item customerItem) bool {
		return errors.Is(item.err, errSiteStatus) && item.done.Sub(item.sent) >= routerHoldTime
	}
	if others := slices.DeleteFunc(slices.Concat(outage.orders.failures, outage.uploads.failures), timedOut); len(others) > 0 {
		t.Errorf("requests have failed before the router's limit:\n%s", describeFailures("requests", others))
	}
}
