using System.Globalization;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Commands.Releases;

/// <summary>A value in a plan file. Reading it as the wrong type throws a <see cref="CommandException"/> with the file and line.</summary>
/// <param name="Name">The name of the value in error messages.</param>
internal sealed record PlanField(string Name, ConfigNode Node)
{
    public uint Line => (uint)Node.Line;

    public IEnumerable<PlanField> Entries => Node is ConfigMap map
        ? map.Entries.Select(static entry => new PlanField(entry.Key, entry.Value))
        : throw Expected("a map", "{ name: value }");

    private string? Scalar => (Node as ConfigScalar)?.Text;

    /// <summary>Returns the named field of this map, or null if it is absent.</summary>
    public PlanField? this[string field] => Entries.FirstOrDefault(entry => entry.Name == field);

    /// <summary>Throws unless this value is a map that contains only the given fields.</summary>
    public void Allow(params string[] fields)
    {
        string hint = "the valid fields are " + string.Join(", ", fields);
        if (Node is not ConfigMap)
            throw Error($"{Name} must be a map", hint);
        if (Entries.FirstOrDefault(entry => !fields.Contains(entry.Name)) is { } unknown)
            throw unknown.Error($"unknown field {unknown.Name} in {Name}{Suggestions.Question(unknown.Name, fields)}", hint);
    }

    public PlanField Required(string field) => this[field] ?? throw Error($"{Name} has no {field} field", $"add `{field}: ...`");

    /// <summary>Returns the items of the list in the named field, or an empty sequence if the field is absent.</summary>
    public IEnumerable<PlanField> Items(string field, string itemName) => this[field] switch
    {
        null => [],
        { Node: ConfigList list } => list.Items.Select(item => new PlanField(itemName, item)),
        var other => throw other.Expected("a list", $"[{other.Scalar ?? "first, second"}]"),
    };

    public string AsText() => Scalar ?? throw Error($"{Name} must be a string", "put its value in quotes");

    public bool AsBoolean() => bool.TryParse(Scalar, out bool value) ? value : throw Expected("true or false", "true");

    public uint AsCount() => Number(Scalar) ?? throw Expected("a whole number", "2");

    public double AsNumber() => double.TryParse(Scalar, NumberStyles.Float, CultureInfo.InvariantCulture, out double value)
        ? value
        : throw Expected("a number", "0.01");

    public uint AsPercent() => (Scalar is [.. var digits, '%'] ? Number(digits) : null) ?? throw Expected("a whole percentage", "20%");

    public ulong AsMilliseconds() => Duration.TryParse(Scalar ?? "", TimeSpan.Zero, TimeSpan.FromDays(365), out TimeSpan value)
        ? (ulong)Math.Round(value.TotalMilliseconds)
        : throw Expected("a duration in ms, s, m or h", "10m");

    public CommandException Error(string problem, string hint) =>
        CommandException.Usage($"{Node.Place}: {FileTree.Printable(problem)}", FileTree.Printable(hint));

    private static uint? Number(string? text) =>
        uint.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out uint number) ? number : null;

    private CommandException Expected(string type, string example) => Error($"{Name} must be {type}", $"for example, `{Name}: {example}`");
}
