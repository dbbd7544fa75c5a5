package store

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/webhook/condition"
)

// checkMatchConditions rejects a webhook configuration whose expressions do not compile.
func (*Store) checkMatchConditions(w *write) error {
	if problems := condition.Check(admissionregistration.Webhooks(w.next)); len(problems) > 0 {
		p := problems[0]
		return withField(p.Path, errorf(Invalid, "", "%s: %s: %s", describeKey(object.KeyOf(w.next)), p.Path, p.Msg))
	}
	return nil
}
