using System.CommandLine;
using System.CommandLine.Parsing;
using Regatta.Cli.Input;
using Regatta.Cli.Settings;
using Regatta.Node.Options;

namespace Regatta.Cli.Nodes;

internal sealed class NodeConfigFlags
{
    /// <summary>The options that --help lists: those needed to run secure sites with backups. Keep this to at most 20.</summary>
    private static readonly string[] ShortHelpOptionNames =
    [
        "data-dir", "site-name", "log-level", "tables.names", "backup.storage",
        "api.address", "rest.address", "etcd.listen", "replication.address", "replication.leader-address", "join",
        "raft.node-id", "raft.address", "raft.initial-members",
        "tls.cert", "tls.key", "tls.ca", "insecure", "access.oidc-issuer", "access.oidc-client-id",
    ];

    private readonly (OptionDefinition Definition, NodeConfigFlag Flag)[] _flags;

    /// <summary>Go Regatta's other flags. The parser knows them only so that one error can list them all.</summary>
    private readonly (string Advice, Option Flag)[] _goFlags =
    [
        .. GoRegattaSettings.Replacements.Select(static setting =>
            (setting.Value, (Option)new Option<string[]>("--" + setting.Key) { Hidden = true, Arity = ArgumentArity.ZeroOrMore })),
    ];

    public NodeConfigFlags(Command command)
    {
        _flags = [.. OptionCatalog.All.Select(definition => (definition, CreateFlag(definition)))];
        foreach ((_, NodeConfigFlag flag) in _flags)
            command.Add(flag);
        foreach ((_, Option flag) in _goFlags)
            command.Add(flag);
    }

    public SettingsLayer Read(ParseResult parsed) => new(
        [
            .. _flags
                .Where(flag => parsed.GetResult(flag.Flag) is OptionResult { Implicit: false })
                .Select(flag => new RawNodeSetting(flag.Definition.Name, parsed.GetValue(flag.Flag) ?? "true", "flag " + flag.Flag.Name)),
        ],
        [])
    {
        GoSettings =
        [
            .. _goFlags
                .Where(flag => parsed.GetResult(flag.Flag) is OptionResult { Implicit: false })
                .Select(static flag => new UnsupportedGoSetting("flag " + flag.Flag.Name, flag.Advice)),
        ],
    };

    private static NodeConfigFlag CreateFlag(OptionDefinition definition) => new(
        "--" + definition.Name, definition.Alias is { } alias ? ["--" + alias] : [])
    {
        IsAdvanced = !ShortHelpOptionNames.Contains(definition.Name),
        Description = Describe(definition),
        HelpName = definition.Type == "flag" ? "[true|false]" : definition.Type.ToUpperInvariant(),
        // A flag without a value means true.
        Arity = definition.Type == "flag" ? ArgumentArity.ZeroOrOne : ArgumentArity.ExactlyOne,
    };

    private static string Describe(OptionDefinition definition)
    {
        string unit = definition.Unit.Length == 0 ? "" : " " + definition.Unit;
        string range = definition.Range.Length == 0 ? "" : $" {definition.Range}{unit}.";
        string defaultText = definition.Default.Length == 0 ? "" : $" [default: {definition.Default}]";
        return definition.Description + range + defaultText;
    }
}
