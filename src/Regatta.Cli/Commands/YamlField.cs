using System.Globalization;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Commands;

/// <summary>A value in a YAML file. Reading it as the wrong type throws a <see cref="CommandException"/> with the file and line.</summary>
internal sealed record YamlField(string Name, ConfigElement Node)
{
    public uint Line => (uint)Node.Line;

    public IEnumerable<YamlField> Entries
    {
        get
        {
            if (Node is not ConfigMap map)
                throw TypeError("a map", "{ name: value }");
            return map.Entries.Select(static entry => new YamlField(entry.Key, entry.Value));
        }
    }

    private string? Scalar => (Node as ConfigScalar)?.Text;

    public YamlField? this[string field] => Entries.FirstOrDefault(entry => entry.Name == field);

    /// <param name="name">What errors call the file's top level.</param>
    public static YamlField Read(string name, string path)
    {
        try
        {
            return new YamlField(name, ConfigParser.ReadYaml(path, FileArgumentReader.ReadText(path)));
        }
        catch (FormatException e)
        {
            throw CommandException.UsageError(e.Message);
        }
    }

    public void ThrowOnUnknownFields(params string[] fields)
    {
        string hint = "the valid fields are " + string.Join(", ", fields);
        if (Node is not ConfigMap)
            throw CreateError($"{Name} must be a map", hint);
        if (Entries.FirstOrDefault(entry => !fields.Contains(entry.Name)) is { } unknown)
            throw unknown.CreateError($"unknown field {unknown.Name} in {Name}{TypoSuggestions.DidYouMean(unknown.Name, fields)}", hint);
    }

    public YamlField GetRequired(string field) =>
        this[field] ?? throw CreateError($"{Name} has no {field} field", $"add `{field}: ...`");

    public IEnumerable<YamlField> GetItems(string field, string itemName) => this[field] switch
    {
        null => [],
        { Node: ConfigList list } => list.Items.Select(item => new YamlField(itemName, item)),
        var other => throw other.TypeError("a list", $"[{other.Scalar ?? "first, second"}]"),
    };

    public string AsText() => Scalar ?? throw CreateError($"{Name} must be a string", "put its value in quotes");

    /// <summary>Reads the text as a command's argument is read, and adds the file and line to its error.</summary>
    public T Parse<T>(Func<string, T> parse)
    {
        string text = AsText();
        try
        {
            return parse(text);
        }
        catch (CommandException e)
        {
            throw CreateError(e.Message, e.Hint);
        }
    }

    public bool AsBoolean()
    {
        if (!bool.TryParse(Scalar, out bool value))
            throw TypeError("true or false", "true");
        return value;
    }

    public uint AsCount() => ParseNumber(Scalar) ?? throw TypeError("a whole number", "2");

    public double AsNumber()
    {
        if (!double.TryParse(Scalar, NumberStyles.Float, CultureInfo.InvariantCulture, out double value))
            throw TypeError("a number", "0.01");
        return value;
    }

    public uint AsPercent() =>
        (Scalar is [.. var digits, '%'] ? ParseNumber(digits) : null) ?? throw TypeError("a whole percentage", "20%");

    public ulong AsMilliseconds()
    {
        if (!DurationArgument.TryParse(Scalar ?? "", TimeSpan.Zero, TimeSpan.FromDays(365), out TimeSpan value))
            throw TypeError("a duration of up to 365d", "10m");
        return (ulong)value.TotalMilliseconds;
    }

    public CommandException CreateError(string problem, string hint) =>
        CommandException.UsageError($"{Node.SourceLocation}: {KeyFileTree.EscapeForDisplay(problem)}", KeyFileTree.EscapeForDisplay(hint));

    private static uint? ParseNumber(string? text) =>
        uint.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out uint number) ? number : null;

    private CommandException TypeError(string type, string example) =>
        CreateError($"{Name} must be {type}", $"for example, `{Name}: {example}`");
}
