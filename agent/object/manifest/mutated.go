package manifest

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Mutated checks the object into which webhooks have turned planned. old is the defaulted live
// object, or nil. Mutated returns a copy to store, its action and warnings about ignored fields.
func Mutated(mutated, planned, old object.Object) (next object.Object, action string, warnings []string, err error) {
	c, err := FromObject(mutated, "")
	if err != nil {
		return nil, "", nil, err
	}
	next = c.object
	keepAssigned(next, clone(planned))
	object.Default(next)
	var p schema.Problems
	if old != nil {
		object.ValidateUpdate(next, old, &p)
	} else {
		refuseEphemeralContainers(next, &p)
	}

	p.List = append(p.List, newProblems(next, planned)...)
	if len(p.List) > 0 {
		return nil, "", nil, c.fail(p.List)
	}
	if old == nil {
		return next, Created, c.Warnings(), nil
	}
	action, err = Revised(next, old)
	return next, action, c.Warnings(), err
}

// Revised determines the action and the generation of a planned update again, after next has been
// modified. The modification may have undone the change.
func Revised(next, old object.Object) (action string, err error) {
	managers := next.GetManagedFields()
	next.SetGeneration(old.GetGeneration())
	next.SetManagedFields(clone(old).GetManagedFields())
	action, err = finishUpdate(next, old)
	if action == Configured {
		next.SetManagedFields(managers)
	}
	return action, err
}

// Edited defaults and checks an object that a command has built or changed, and returns its action. old is the
// defaulted live object, or nil. The command itself sets the metadata of a new object, and of kinds
// that users cannot write.
func Edited(next, old object.Object) (action string, err error) {
	if old == nil {
		return Created, nil
	}
	if kind := object.KindOf(old); kind.Fields != nil {
		renewed := next.GetGeneration() > old.GetGeneration()
		KeepSystemFields(next, old)
		if renewed { // a command may make the controller reconcile again
			next.SetGeneration(old.GetGeneration() + 1)
		}
		object.Default(next)
		var p schema.Problems
		object.ValidateUpdate(next, old, &p)
		p.List = append(p.List, newProblems(next, old)...)
		if len(p.List) > 0 {
			return "", (&Complete{object: next}).fail(p.List)
		}
	}
	return finishUpdate(next, old)
}
