package release

// RepeatsUndo reports whether an undo to the default target would reverse the undo that is the newest
// release, or would set aside the data that has been written since. A script that runs twice must do
// neither.
func (h *History) RepeatsUndo(target *Release, withData bool) bool {
	head := h.Head()
	if head.Origin != ByUndo || head.IsIncompleteUndo(withData) {
		return false
	}
	return target.Number > head.ReturnsTo || withData
}
