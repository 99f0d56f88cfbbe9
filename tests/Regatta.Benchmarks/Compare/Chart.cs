using OxyPlot;
using OxyPlot.Axes;
using OxyPlot.Legends;
using OxyPlot.Series;

namespace Regatta.Benchmarks.Compare;

/// <summary>A line chart of Regatta and its peer, saved as SVG.</summary>
internal sealed class Chart
{
    private readonly PlotModel _model;

    public Chart(string title, Axis x, Axis y)
    {
        (x.Position, y.Position, y.MajorGridlineStyle) = (AxisPosition.Bottom, AxisPosition.Left, LineStyle.Dot);
        x.StringFormat = y.StringFormat = "#,0.#";
        x.MaximumPadding = x.MinimumPadding = y.MaximumPadding = 0.05;
        // OxyPlot underestimates the size of text, so labels need extra room.
        (x.AxisTitleDistance, y.AxisTitleDistance) = (12, 20);
        _model = new PlotModel
        {
            Title = title,
            DefaultFont = "Arial",
            Background = OxyColors.White,
            Axes = { x, y },
            Legends = { new Legend { LegendPlacement = LegendPlacement.Outside, LegendLineSpacing = 8, LegendPadding = 32 } },
        };
    }

    /// <summary>Adds a point to the end of a line.</summary>
    public void Add(string line, bool isOurs, double x, double y, LineStyle style = LineStyle.Solid)
    {
        if (_model.Series.FirstOrDefault(existing => existing.Title == line) is not LineSeries series)
        {
            OxyColor colour = isOurs ? OxyColors.SteelBlue : OxyColors.DarkOrange;
            series = new() { Title = line, Color = colour, LineStyle = style, MarkerType = MarkerType.Circle, MarkerFill = colour };
            _model.Series.Add(series);
        }

        series.Points.Add(new DataPoint(x, y));
    }

    public void Save(string directory, string name)
    {
        using FileStream file = File.Create(Path.Combine(Directory.CreateDirectory(directory).FullName, name));
        new SvgExporter { Width = 760, Height = 380 }.Export(_model, file);
    }
}
