//go:build lab && hosts

package labtest

import (
	"net/http"
	"net/http/httputil"
	"net/url"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/internal/dev/testregistry"
)

// yearRegistry has the port that Docker tries for an insecure registry.
const yearRegistry = drillServices + ":80"

// startRegistry starts a registry that the hosts can reach, with the first versions of the images.
func (f *firm) startRegistry() {
	f.registry = debianRegistry(f.T)
	listener, err := place.Node(name, "switch").Listen(yearRegistry)
	f.check(err)
	proxy := &http.Server{Handler: httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: f.registry})}
	go proxy.Serve(listener)
	f.Cleanup(func() { _ = proxy.Close() })

	f.publish("mariadb:10.11", f.withEntrypoint(f.packagedImage("mariadb"), "mariadb-entrypoint"))
	f.publish("wordpress:latest", f.wordpressImage("6.1"))
	f.publish("mediawiki:1.39", f.apacheImage("mediawiki-1.39"))
	f.publish("mediawiki:1.43", f.apacheImage("mediawiki-1.43"))
}

// useRegistry makes the lab's registry a host's registry.example.com.
func (f *firm) useRegistry(host string) {
	f.ssh(host, `mkdir -p /etc/skein/certs.d/registry.example.com
		echo 'server = "http://`+yearRegistry+`"' >/etc/skein/certs.d/registry.example.com/hosts.toml`)
}

func (f *firm) publish(tag string, spec imageSpec) {
	f.pushImage(f.registry+"/"+tag, spec, testregistry.OCIIndex)
}

// packagedImage returns an image that agent/lab/images/year.sh has built.
func (f *firm) packagedImage(program string) imageSpec {
	return f.loadImage("../../../.cache/year-images/" + program + ".tar")
}

// withScript adds a file of testdata/year/images to a directory of an image.
func (f *firm) withScript(spec imageSpec, dir, script string) imageSpec {
	return f.withFile(spec, entry{dir + "/" + script, 0o755, []byte(f.readFile("images/" + script))})
}

func (f *firm) withEntrypoint(spec imageSpec, script string) imageSpec {
	spec.config.Config.Entrypoint = []string{script}
	return f.withScript(spec, "usr/local/bin", script)
}

func (f *firm) apacheImage(program string) imageSpec {
	return f.withScript(f.packagedImage(program), "usr/local/bin", "apache2-foreground")
}

func (f *firm) wordpressImage(version string) imageSpec {
	spec := f.withScript(f.apacheImage("wordpress-"+version), "var/www/html", "wp-config.php")
	return f.withEntrypoint(spec, "wordpress-entrypoint")
}
