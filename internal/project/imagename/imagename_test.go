package imagename

import "testing"

func TestFromDocker(t *testing.T) {
	t.Parallel()
	const id = "sha256:0123456789abcdef"
	for _, ref := range []string{"web", "web:1", "registry.test:5000/team/web", "registry.test:5000/web:1@sha256:ff"} {
		got := FromDocker("shop", ref, id)
		if got != "ns.skein.internal/shop/moved-from-docker/web:0123456789ab" || DockerID(got) != "0123456789ab" {
			t.Errorf("FromDocker(%q) = %q, with the ID %q", ref, got, DockerID(got))
		}
	}

	for _, ref := range []string{"moved-from-docker/web:1", InNamespace("shop", "web:1"), FromDocker("shop", "web", id) + "@sha256:ff"} {
		if IsFromDocker(ref) {
			t.Errorf("IsFromDocker(%q) = true", ref)
		}
	}
}
