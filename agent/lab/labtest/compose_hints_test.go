//go:build lab

package labtest

import "testing"

const (
	writeOrders = "skein exec web -- sh -c 'echo 500 orders >/data/orders; sync /data/orders'"
	readOrders  = "skein exec web -- sh -c 'cat /data/orders'"
)

func TestHintsOfApplyAndDownWork(t *testing.T) {
	l := startCheckoutLab(t, 1)
	c := l.newCheckout(`
name: shop
services:
  web: {image: "shell:1", volumes: [data:/data, media:/media], secrets: [api_key], configs: [site], ports: ["80"]}
volumes:
  data: {x-skein: {size: 64M, mirrored: false}}
  media: {external: true}
secrets: {api_key: {external: true}}
configs: {site: {external: true}}`)
	const apply = "skein apply -f ."

	missing := c.exits(2, apply)
	for _, kind := range []string{"create pvc", "create secret", "create configmap"} {
		c.paste(missing, kind, "FILE", "compose.yaml")
	}
	c.paste(c.sh(apply), "get svc")
	c.sh(writeOrders)

	// A new image on a directory.
	c.sh("sed -i s,shell:1,skein/demo:v1, compose.yaml")
	c.without("cannot be undone", apply+" -q")
	c.sh("sed -i s/skein.demo:v1/shell:1/ compose.yaml; " + apply)

	// A renamed service.
	for _, rename := range []string{"s/web:/www:/", "s/www:/web:/"} {
		c.paste(c.exits(1, "sed -i "+rename+" compose.yaml; "+apply), "--prune")
	}
	c.sh(readOrders, "500 orders")

	// Another kind of volume, in both directions.
	for _, kind := range []string{"false/mirrored: true", "true/mirrored: false", "false/mirrored: true"} {
		c.paste(c.sh("sed -i 's/mirrored: "+kind+"/' compose.yaml; "+apply), "volume mirror")
		c.sh(readOrders, "500 orders")
	}

	// Two claims for one volume.
	c.sh("skein create pvc aaa -n shop; skein annotate pvc aaa -n shop compose.skein.dev/source=volume:data")
	c.paste(c.exits(2, apply, "both store"), "annotate", "CLAIM", "aaa")
	c.sh(apply+"; "+readOrders, "500 orders")

	// The deletion of named volumes, and its undo.
	down := c.sh("skein down --rmi all")
	c.paste(c.paste(down, "down"), "undelete")
	c.sh(apply+"; "+readOrders, "500 orders")
	c.paste(down, "image prune")

	c.sh("skein down; skein volume rm data -n shop --now")
	l.awaitNoDirectoryWith("orders")
}

func TestHintsOfStoppedReleaseWork(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(`
name: shop
services:
  migrate: {image: "shell:1", command: [sh, -c, 'test -e /data/tried || { touch /data/tried; exit 1; }'], volumes: [data:/data]}
  web: {image: "shell:1", depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {data: {}}`)

	failure := c.exits(1, "skein apply -f . -p other --scale web=2")
	c.paste(failure, "explain")
	c.paste(failure, "apply")
	c.sh("skein get deploy/web -n other", "2/2")

	c.sh(`echo "services: {web: {healthcheck: {test: sleep 8, interval: 1s}}}" >compose.override.yaml`)
	slow := c.exits(3, "skein apply -f . -p other --timeout 3s")
	c.paste(slow, "describe")
}

func TestHintsOfImportWork(t *testing.T) {
	c := startCheckoutLab(t, 2).newCheckout(`
name: shop
services:
  web: {image: "shell:1", volumes: [data:/data, "` + t.TempDir() + `:/media"]}
volumes: {data: {}}`)
	c.sh("mkdir old; echo 500 orders >old/orders; head -c 2M /dev/urandom >old/cache")

	// The import creates the namespace, and a later one keeps the node of the host paths.
	c.sh("skein volume import data old")
	c.paste(c.exits(2, "skein apply -f ."), "--node")
	c.sh("skein volume import data old --replace; skein apply -f .")

	c.sh("skein down; skein delete pvc data -n shop")
	c.paste(c.exits(5, "skein volume import data old", "its data is still kept"), "undelete")
	c.sh("skein apply -f .; "+readOrders, "500 orders")

	c.sh("skein create pvc small -n shop --size 1Mi")
	c.paste(c.exits(1, "skein volume import small old -n shop"), "patch", "SIZE", "1Gi")
	c.sh("skein volume import small old -n shop")
}
