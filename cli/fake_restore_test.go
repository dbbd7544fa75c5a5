package cli

import skeinv1 "github.com/skein-dev/skein/proto/skein/v1"

// answerWithOrigin completes out like an agent that restores incomplete backups. No missing claim
// has data, unless the request has Replace. It then also plans to replace the claim shop/ledger.
func answerWithOrigin(start *skeinv1.RestoreClusterStart, out *skeinv1.RestoreClusterResponse) {
	out.ReadsOrigin = true
	out.MissingImages = start.GetMissingImages()
	if start.GetReplace() {
		out.Groups = []*skeinv1.RestoreGroup{{Namespace: "shop", Claims: []string{"ledger"}, Node: "n1"}}
		out.SetAside = map[string]string{"shop/ledger": "pvc-1"}
		return
	}
	for _, g := range start.GetMissing() {
		out.WithoutData = append(out.WithoutData, g.GetNamespace()+"/"+g.GetClaims()[0])
		out.Waiting = []*skeinv1.ObjectRef{{Kind: "deployment", Namespace: "default", Name: "web"}}
	}
}
