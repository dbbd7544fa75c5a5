//go:build lab

package labtest

import "testing"

const (
	convertedShop = `{name: shop, services: {db: {image: "shell:1", stop_grace_period: 1s, volumes: ["./db/data:/data"]}}}`
	applyInPlace  = "skein apply -f . --in-place --node n1"
	readConverted = "skein exec db -- sh -c 'cat /data/orders'"
)

// convertShop starts a project in place whose only copy of the order "second" is in the claim dir-db-data.
func (l *lab) convertShop() checkout {
	c := l.newCheckout(convertedShop)
	c.sh("mkdir -p db/data; echo first >db/data/orders; " + applyInPlace)
	c.sh("skein volume mirror ./db/data --yes; rm -r db/data.moved-to-skein-*")
	c.sh("skein exec db -- sh -c 'echo second >>/data/orders; sync'")
	return c
}

func TestVanishedPathOfStoppedServiceIsNotConverted(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(convertedShop)
	c.sh("mkdir -p db/data; echo first >db/data/orders; " + applyInPlace)
	c.sh("skein scale db=0; mv db/data db/unplugged; mkdir db/data")

	c.sh("! skein volume mirror ./db/data --yes", "db/data on node n1 had files, and has vanished")

	c.sh("rmdir db/data; mv db/unplugged db/data")
	c.sh("skein volume mirror ./db/data --yes; skein scale db=1; "+readConverted, "first")
}

func TestConvertedPathSurvivesItsNamespace(t *testing.T) {
	c := startCheckoutLab(t, 1).convertShop()

	c.sh("skein delete namespace shop")
	c.paste(c.exits(2, applyInPlace, "deleted persistentvolumeclaim/dir-db-data"), "undelete")
	c.sh(applyInPlace + " --dry-run")
	c.sh(applyInPlace+"; "+readConverted, "second")
	c.sh("skein volume snapshot ./db/data", "dir-db-data")

	c.without("persistentvolumeclaim/", "skein down -v", "only in volume dir-db-data")
	c.sh("skein apply -f .; skein volume mirror --off ./db/data --yes; cat db/data/orders", "second")
}

func TestProjectInPlaceAdoptsItsConvertedPath(t *testing.T) {
	l := startCheckoutLab(t, 1)
	c := l.convertShop()
	l.awaitNames("dir-db-data", 1)

	l.replaceCluster(map[string]string{"n1": "n1"}, nil)
	l.awaitStatus("shop/dir-db-data")
	c.sh("mkdir db/data")
	warning := c.sh(applyInPlace, "persistentvolumeclaim/dir-db-data does not get its earlier data")
	contains(l, "undelete", c.paste(warning, "undelete"), "the claim replaces")
	c.sh("skein apply -f .; "+readConverted, "second")
}

func TestRestoredClaimOfAReturnedPathIsNotCurrent(t *testing.T) {
	c := startCheckoutLab(t, 1).convertShop()
	const backup = "./backups --passphrase-file pass"
	c.sh("echo a-passphrase-for-this-test >pass; skein backup create " + backup)
	c.sh("skein volume mirror --off ./db/data --yes")
	c.exits(1, "skein backup restore "+backup+" -n shop --replace", "partly restored")

	c.without("no longer live", "skein down", "volume dir-db-data has another version of")
}

func TestFirstCopyKeepsHolesAndLinks(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(convertedShop)
	c.sh("mkdir -p db/data; cd db/data; echo first >orders; ln orders link; truncate -s 1T sparse")

	c.sh("timeout 2m skein apply -f .")
	c.sh("skein exec db -- sh -c 'echo second >>/data/link; cat /data/orders; ls -l /data'", "second", "1099511627776")
}
