package dns

import "testing"

func TestPrivateScopeAnswersOnlyItsNamespace(t *testing.T) {
	private := scopedEntry("pr", "web", "10.96.0.2", "proxy")
	private.Scope.Private = true

	all := scopes{}
	all.put(scopedEntry("shop", "web", "10.96.0.1", "proxy").Scope)
	all.put(private.Scope)

	for client, want := range map[string]string{"gateway": "shop", "shop": "shop", "pr": "pr"} {
		got := all.visible(&Client{Namespace: client, Networks: []string{"proxy"}}, "web.")
		if len(got) != 1 || got[0].scope.Namespace != want {
			t.Errorf("a client in %s sees %+v, want only the service of %s", client, got, want)
		}
	}
}
