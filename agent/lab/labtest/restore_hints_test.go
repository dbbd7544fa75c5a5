//go:build lab

package labtest

import (
	"regexp"
	"strings"
	"testing"
)

const (
	damageOrders = "skein exec web -- sh -c 'echo damaged >/data/orders; sync /data/orders'"
	shopOnMirror = `
name: shop
x-skein: {trial: {settle: 5m}}
services:
  web:
    image: shell:1
    command: [sh, -c, 'test $$VERSION = new && echo damaged >/data/orders && sync /data/orders && echo migrated; sleep 3600']
    stop_grace_period: 1s
    volumes: [data:/data]
    environment: {VERSION: old}
volumes:
  data: {x-skein: {size: 64M, mirrored: true}}`
)

// awaitPrinted repeats a command until its output contains text, and returns that output.
func (c checkout) awaitPrinted(text string, args ...string) (output string) {
	c.Helper()
	c.await(mirrorTimeout, text, func() string {
		got := c.try(args...)
		output = got.out + got.err
		if !strings.Contains(output, text) {
			return output + "."
		}
		return ""
	})
	c.Log(output)
	return output
}

func TestHintsOfATrialAfterARecoveryWork(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(shopOnMirror)
	c.sh("skein apply; " + writeOrders)
	c.sh("sed -i s/old/new/ compose.yaml; skein apply --trial --no-wait")
	c.awaitPrinted("migrated", "logs", "-n", "shop", "deploy/web")

	c.inNode("n1", "recover", "--data-dir", c.dataDir("n1"), "--yes")
	c.paste(c.awaitPrinted("stays closed", "status"), "undo --data", "--data", "--data --yes")
	c.awaitOrders()
	c.sh("skein get deploy/web -n shop -o yaml", "value: old")
	c.without("closed", "skein status")
}

// Both copies of each volume are on the nodes that fail.
func TestHintsOfVolumesWithoutASurvivingCopyWork(t *testing.T) {
	l := startCheckoutLab(t, 3)
	l.awaitCluster()
	c := l.newCheckout(shopOnMirror)
	c.sh("skein node cordon n1; skein apply; skein apply -p staging; " + writeOrders)
	c.sh("skein volume backup data shop.backup -n shop")
	c.sh("export COMPOSE_PROJECT_NAME=staging; " + damageOrders + "; skein volume backup data staging.backup -n staging")

	l.killUnpredicted("two voters fail together", "n2", "n3")
	c.awaitPrinted(`run "skeind recover"`, "status")
	contains(l, "recover", l.inNode("n1", "recover", "--data-dir", l.dataDir("n1")).out, "again with --yes")
	recovery := l.inNode("n1", "recover", "--data-dir", l.dataDir("n1"), "--yes").out
	l.await(recoveryTimeout, "a write", func() string { return l.try("node", "uncordon", "n1").failure() })
	const showOptions = "skein volume failover data -n staging"
	c.awaitPrinted(`"`+showOptions+`" to see the options`, "status")

	t.Log(recovery)
	command := regexp.MustCompile(`skein volume restore data FILE -n shop.*`).FindString(recovery)
	c.sh(strings.Replace(command, "FILE", "shop.backup", 1))
	c.awaitOrders()

	options := c.exits(1, showOptions, "add --replace --node-is-off")
	c.paste(options, "FILE -n staging", "FILE", "staging.backup --replace --node-is-off")
	c.awaitPrinted("damaged", "exec", "-n", "staging", "deploy/web", "--", "sh", "-c", "cat /data/orders")
	c.awaitOrders()
}

func TestHintsOfListedClusterBackupsWork(t *testing.T) {
	bucket, localURL := newMemoryBucket(t)
	c := startCheckoutLab(t, 1).newCheckout(shopOnDirectory)
	c.sh("skein apply; skein apply -p staging; echo a long enough passphrase >pass; " + writeOrders)
	useBucket(t, c.serveToNodes(bucket))
	c.sh("skein backup create s3://bucket/all --incremental --passphrase-file pass --schedule @yearly")
	useBucket(t, localURL)

	list := c.awaitPrinted("to get files", "volume", "backups", "data", "-n", "shop")
	_, rows, _ := strings.Cut(list, "STATUS\n")
	values := []string{"ID", strings.Fields(rows)[0], "FILE", "pass", "PATH", "orders", "LOCAL", "saved"}
	c.sh(damageOrders + "; COMPOSE_PROJECT_NAME=staging " + writeOrders)

	c.paste(list, "--path", values...)
	c.sh("cat saved; "+readOrders, "500 orders", "damaged")

	c.paste(list, "--replace", values...)
	c.awaitOrders()
	c.sh("COMPOSE_PROJECT_NAME=staging "+readOrders, "500 orders")
}
