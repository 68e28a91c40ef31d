package admin

// provenance records when and by whom an object was created and last changed. These fields are
// accepted but ignored in a PUT.
type provenance struct {
	Created   string `json:"created,omitempty"` // creation time in RFC 3339
	CreatedBy string `json:"created_by,omitempty"`
	Changed   string `json:"changed,omitempty"`
	ChangedBy string `json:"changed_by,omitempty"`
}

// changed is implemented by control state objects that record their last change.
type changed interface {
	GetChangedMs() int64
	GetChangedBy() string
}

// created is implemented by control state objects that record their creation.
type created interface {
	GetCreatedMs() int64
	GetCreatedBy() string
}

func provenanceOf(o changed) provenance {
	h := provenance{Changed: timeText(o.GetChangedMs()), ChangedBy: o.GetChangedBy()}
	if c, ok := o.(created); ok {
		h.Created, h.CreatedBy = timeText(c.GetCreatedMs()), c.GetCreatedBy()
	}
	return h
}
