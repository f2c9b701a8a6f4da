// Package figure draws the plots of the benchmarks.
package figure

import (
	"bytes"
	"image/color"
	"math"
	"os"
	"path/filepath"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// Line is a series of a figure.
type Line struct {
	Name string
	Dots bool // points without a line between them
	Rule bool // a dashed line without points: a level to compare with

	xys plotter.XYs
}

// Add appends a point.
func (l *Line) Add(x, y float64) { l.xys = append(l.xys, plotter.XY{X: x, Y: max(y, 1e-3)}) }

// Dir is the directory that receives the figures.
type Dir string

// Draw writes a figure as SVG. If logY is set, the y axis has a logarithmic scale.
func (d Dir) Draw(name, title, x, y string, logY bool, lines ...Line) error {
	return d.save(name, title, x, y, false, logY, lines)
}

// DrawLog is like Draw, with logarithmic scales on both axes.
func (d Dir) DrawLog(name, title, x, y string, lines ...Line) error {
	return d.save(name, title, x, y, true, true, lines)
}

func (d Dir) save(name, title, x, y string, logX, logY bool, lines []Line) error {
	p := plot.New()
	p.Title.Text, p.X.Label.Text, p.Y.Label.Text = title, x, y
	p.Legend.Top, p.Legend.Left = true, true
	if logX {
		p.X.Scale, p.X.Tick.Marker = plot.LogScale{}, logTicks{}
	}
	if logY {
		p.Y.Scale, p.Y.Tick.Marker = plot.LogScale{}, logTicks{}
	} else {
		p.Y.Min = 0
	}
	p.BackgroundColor = color.White
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = color.Gray{230}, color.Gray{230}
	p.Add(grid)
	for i, l := range lines {
		if len(l.xys) == 0 {
			continue
		}
		ln, dots, err := plotter.NewLinePoints(l.xys)
		if err != nil {
			return err
		}
		ln.Color, dots.Color = plotutil.Color(i), plotutil.Color(i)
		dots.Shape, dots.Radius = plotutil.Shape(i), vg.Points(2)
		if l.Dots {
			p.Add(dots)
			p.Legend.Add(l.Name, dots)
			continue
		}
		if l.Rule {
			ln.Dashes = []vg.Length{vg.Points(5), vg.Points(4)}
			p.Add(ln)
			p.Legend.Add(l.Name, ln)
			continue
		}
		p.Add(ln, dots)
		p.Legend.Add(l.Name, ln, dots)
	}
	if logY { // room for the legend, which is at the top
		p.Y.Min, p.Y.Max = p.Y.Min/1.2, p.Y.Max*math.Pow(p.Y.Max/p.Y.Min, 0.35)*1.2
	} else {
		p.Y.Max *= 1.3
	}
	return writeSVG(p, filepath.Join(string(d), name+".svg"))
}

// writeSVG leaves a margin on the right. A browser without the plot's font may use a wider one, and
// would cut the last digit off the last label.
func writeSVG(p *plot.Plot, path string) error {
	const margin = vg.Centimeter
	canvas := vgsvg.New(16*vg.Centimeter+margin, 10*vg.Centimeter)
	page := draw.New(canvas)
	page.SetColor(p.BackgroundColor)
	page.Fill(page.Path())
	p.Draw(draw.Crop(page, 0, -margin, 0, 0))

	var svg bytes.Buffer
	if _, err := canvas.WriteTo(&svg); err != nil {
		return err
	}
	return os.WriteFile(path, svg.Bytes(), 0o644)
}

// logTicks places ticks at multiples of powers of ten. On a short axis, it also labels the
// multiples 2 and 5, and on a very short one all of them.
type logTicks struct{}

func (logTicks) Ticks(least, most float64) []plot.Tick {
	var ticks []plot.Tick
	for decade := math.Floor(math.Log10(least)); decade <= math.Ceil(math.Log10(most)); decade++ {
		for m := 1.0; m < 10; m++ {
			v := m * math.Pow(10, decade)
			if v < least || v > most {
				continue
			}
			t := plot.Tick{Value: v}
			if m == 1 || most/least < 5 || most/least < 1000 && (m == 2 || m == 5) {
				t.Label = strconv.FormatFloat(v, 'g', 3, 64)
				if v >= 1000 {
					t.Label = strconv.FormatFloat(v, 'f', 0, 64)
				}
			}
			ticks = append(ticks, t)
		}
	}
	return ticks
}
