package peer_test

import (
	"fmt"
	"net/netip"
	"sync"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestEveryMachineCountsAsAUseOfItsToken(t *testing.T) {
	w := apitest.New(t)
	made, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{})
	if err != nil {
		t.Fatal(err)
	}
	token, err := identity.ParseToken(made.GetToken())
	if err != nil {
		t.Fatal(err)
	}
	admit := func(name string) {
		var err error
		for range peer.JoinTries {
			if err = w.Server.EnrollWithToken(t.Context(), token, name, "key of "+name, netip.MustParseAddrPort("192.0.2.9:7373")); err == nil {
				return
			}
		}
		t.Errorf("%s did not get in: %v", name, err)
	}
	var all sync.WaitGroup
	for i := range 12 { // at once
		all.Go(func() { admit(fmt.Sprintf("m%d", i)) })
	}
	all.Wait()
	admit("m1") // it asks again, and is no other machine
	list, err := w.Root.ListTokens(t.Context(), &skeinv1.ListTokensRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range list.GetTable().GetRows() {
		if row.GetKey() == made.GetId() && row.GetCells()[2] != "12 of any number" {
			t.Errorf("got %q, want 12 uses", row.GetCells()[2])
		}
	}
}
