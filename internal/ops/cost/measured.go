package cost

import "time"

// Measured holds a cluster's totals for one interval: the requests sent to the object store and the
// amount of data appended.
type Measured struct {
	Took    time.Duration `json:"took_ns"`
	Puts    float64       `json:"puts"` // includes rejected attempts, which are also billed
	Gets    float64       `json:"gets"` // includes HEAD requests, which cost the same
	Lists   float64       `json:"lists"`
	Deletes float64       `json:"deletes"` // free
	Stored  float64       `json:"stored_bytes"`
	Read    float64       `json:"read_bytes"`
	Records float64       `json:"records"` // written, on all nodes together
	Bytes   float64       `json:"record_bytes"`
}

// Compared holds the measured and the predicted monthly figures for one request type.
type Compared struct {
	What           string  `json:"what"`
	Measured       float64 `json:"measured"`
	Predicted      float64 `json:"predicted"`
	MeasuredPrice  float64 `json:"measured_price"`
	PredictedPrice float64 `json:"predicted_price"`
}

// Compare extrapolates a measurement to a month and compares it with the estimate for w. If w has
// no rate or size, Compare uses the measured values. Requests that clients send directly to the
// store are not included, because nodes cannot see them.
func Compare(p Prices, w Workload, m Measured) (Workload, []Compared) {
	months := p.Hours * 3600 / m.Took.Seconds()
	if w.Rate <= 0 {
		w.Rate = m.Records / float64(w.N) / m.Took.Seconds()
	}
	if w.Size <= 0 && m.Records > 0 {
		w.Size = m.Bytes / m.Records
	}
	var b Bill
	if w.Rate > 0 {
		b = Estimate(p, w)[0]
	} else if w.Exclusive {
		b.background(p.Objects, &w, p.Hours*3600)
	}
	one := func(what string, n, predicted, price float64) Compared {
		return Compared{what, n * months, predicted, n * months * price / 1000, predicted * price / 1000}
	}
	return w, []Compared{
		one("PUT", m.Puts, b.Puts, p.Objects.Put), one("LIST", m.Lists, b.Lists, p.Objects.List),
		one("GET", m.Gets, b.Gets, p.Objects.Get),
		one("DELETE", m.Deletes, 0, 0),
	}
}
