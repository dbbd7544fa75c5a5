//go:build lab

package labtest

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/network/addressprovider"
)

// translate makes the switch rewrite the destination of new connections from one address to another.
// No packet reaches a node with the first address.
func (h *hoster) translate(from, to string) {
	h.moving.Lock()
	defer h.moving.Unlock()
	h.shell(`ip netns exec SWITCH nft 'add table ip provider; flush table ip provider
add chain ip provider translate { type nat hook prerouting priority -100; }
add rule ip provider translate ip daddr ` + from + ` dnat to ` + to + `'`)
}

func TestProviderTranslatesTheAddress(t *testing.T) {
	h := newHoster(startLab(t, 3))
	h.serve(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var req addressprovider.Request
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			t.Errorf("decode the webhook's request: %v", err)
			return
		}
		time.Sleep(providerDelay)
		if r.Context().Err() == nil {
			h.translate(req.Address.String(), req.Node.Address.String())
		}
	}))
	h.apply(shop)
	h.createPool("--provider", "webhook", "--url", providerURL+"/route", "--translated")
	h.apply(front)
	h.cutPower("the holder of a Service's address")

	h.skein("delete", "service", "front")
	h.apply(strings.Replace(front, "LoadBalancer", "ClusterIP", 1))
	h.skein("router", "set", "--address", routedAddr)
	h.apply(routedIngress)
	h.cutPower("the holder of the router's address")

	user := &remoteUser{lab: h.lab, place: h.visitor, home: t.TempDir()}
	token := strings.TrimSpace(h.skein("token", "create", "--quiet", "--role", "admin"))
	server := "https://" + routedAddr + ":7373"
	user.run("ctx", "add", "prod", "--server", server, "--token", token)
	user.run("get", "nodes", "--server", server)

	node := h.awaitRouted()
	h.visitDuring("a shutdown", func() {
		if got := h.inNode(node, "handover", "--now", "--socket", filepath.Join(h.dir, node, "skein.sock")); got.code != 0 {
			t.Errorf("handover: exit code %d\n%s%s", got.code, got.out, got.err)
		}
		h.killUnpredicted("it has shut down", node)
	})
}
