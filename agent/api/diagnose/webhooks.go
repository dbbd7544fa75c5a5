package diagnose

import (
	"fmt"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store/webhook"
)

// webhookProblems reports the admission webhooks that cannot be called.
func (dg *Diagnoser) webhookProblems() (out []Problem) {
	for _, f := range dg.Webhooks.Failures() {
		effect := "skip it"
		if f.Blocks {
			effect = "are refused"
		}
		p := objectProblem(f.Configuration, "webhook:"+f.Webhook, "")
		p.Summary = fmt.Sprintf("%s: webhook %s is failing, so the writes that it matches %s: %s", p.Object, f.Webhook, effect, webhook.Printable(f.Err.Error(), 300))
		if f.Service != nil {
			p.Remedy = "skein explain service/" + f.Service.Name + backend.NamespaceFlag(f.Service.Namespace)
		}
		out = append(out, p)
	}
	return out
}
