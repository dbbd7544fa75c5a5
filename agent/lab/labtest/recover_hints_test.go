//go:build lab

package labtest

import (
	"regexp"
	"strings"
	"testing"
)

const shopOnDirectory = `
name: shop
x-skein: {trial: {settle: 1s}}
services:
  web: {image: "shell:1", volumes: [data:/data], environment: {VERSION: old}}
volumes:
  data: {x-skein: {size: 64M, mirrored: false}}`

// storeOrdersOnN2 deploys the shop with its data on n2 and a replica on n1. Other nodes must be cordoned.
func (c checkout) storeOrdersOnN2() {
	c.sh("skein node cordon n1; skein apply; skein node uncordon n1")
	c.sh(writeOrders)
	c.await(recoveryTimeout, "a replica", func() string { return c.try("volume", "copy", "data", "-n", "shop").failure() })
}

func (c checkout) awaitOrders() {
	c.Helper()
	c.await(recoveryTimeout, "the orders", func() string {
		got := c.try("exec", "-n", "shop", "deploy/web", "--", "sh", "-c", "cat /data/orders")
		if !strings.Contains(got.out, "500 orders") {
			return got.out + got.err + "."
		}
		return ""
	})
}

func TestHintsOfRefusedTrialsWork(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(shopOnDirectory)
	c.sh("skein apply; skein apply -p staging; " + writeOrders)
	c.sh("sed -i 's/old/new/; s/, mirrored: false//' compose.yaml")

	c.without("no way back", "skein apply -p staging --trial")

	// The hint for one project leaves the other one of its directory alone.
	c.sh("sed -i 's/VERSION: new/VERSION: newer/' compose.yaml")
	c.sh("skein rollout pause deploy/web -n staging")
	c.paste(c.exits(1, "skein apply -p staging --trial", "healthy project"), "apply")
	c.sh("skein get deploy/web -n staging -o yaml", "value: newer")
	c.sh("skein get deploy/web -n shop -o yaml", "value: old")

	c.without("no way back", "skein apply --trial")
	c.awaitOrders()
}

func TestHintsOfIncompleteBackupsWork(t *testing.T) {
	const location = " backups/ -n shop --passphrase-file pass"
	c := startCheckoutLab(t, 2).newCheckout(shopOnDirectory)
	c.storeOrdersOnN2()
	c.sh("echo a long enough passphrase >pass; skein backup create" + location)

	c.killUnpredicted("the test is about hints", "n2")
	c.awaitNode(recoveryTimeout, "n2", "Unknown NodeLost")
	c.paste(c.exits(1, "skein backup create"+location, "is incomplete"), "--node-is-off")
	c.awaitOrders()

	c.sh("skein node rm n2; skein down; skein volume rm data -n shop --now")
	c.paste(c.exits(1, "skein backup restore --replace"+location), "--skip-existing")
	c.awaitOrders()
}

func TestHintsOfRecoverWork(t *testing.T) {
	l := startCheckoutLab(t, 3)
	l.awaitCluster()
	c := l.newCheckout(shopOnDirectory)
	c.sh("skein node cordon n3")
	c.storeOrdersOnN2()

	l.killUnpredicted("two voters fail together", "n2", "n3")
	recovery := l.inNode("n1", "recover", "--data-dir", l.dataDir("n1"), "--yes").out
	contains(l, "recover --yes", recovery, "node rm n2", "node rm n3", "volume failover data")
	l.await(recoveryTimeout, "a write", func() string { return l.try("label", "node/n1", "recovered=yes", "--overwrite").failure() })

	for _, command := range regexp.MustCompile(`(?m)skein [^"\n]+$`).FindAllString(recovery, -1) {
		c.sh(command)
	}
	c.awaitOrders()
}
