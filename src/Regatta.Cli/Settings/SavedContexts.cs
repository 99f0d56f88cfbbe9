using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol;

namespace Regatta.Cli.Settings;

/// <summary>
/// The connection options saved by <c>regatta context set</c>: endpoints, table and credentials. If a property is null, the option's
/// default applies. File paths are absolute.
/// </summary>
internal sealed record SavedContext
{
    public string? Endpoints { get; init; }

    public string? Table { get; init; }

    public string? Cert { get; init; }

    public string? Key { get; init; }

    public string? Cacert { get; init; }

    public string? TokenFile { get; init; }

    public SavedContext WithDefaults(SavedContext defaults) => new()
    {
        Endpoints = Endpoints ?? defaults.Endpoints,
        Table = Table ?? defaults.Table,
        Cert = Cert ?? defaults.Cert,
        Key = Key ?? defaults.Key,
        Cacert = Cacert ?? defaults.Cacert,
        TokenFile = TokenFile ?? defaults.TokenFile,
    };
}

/// <summary>
/// All of a user's contexts (named connection options), stored in <c>regatta/contexts.json</c> under XDG_CONFIG_HOME or ~/.config.
/// Immutable.
/// </summary>
/// <param name="Current">The name of the context in use; empty if there is none.</param>
internal sealed record SavedContexts(string Current, SortedDictionary<string, SavedContext> All)
{
    public const string ContextEnvVar = "REGATTA_CONTEXT";

    /// <exception cref="CommandException">The file cannot be read.</exception>
    public static SavedContexts Load(IReadOnlyDictionary<string, string> environment)
    {
        string path = GetFilePath(environment);
        if (!File.Exists(path))
            return new SavedContexts("", new SortedDictionary<string, SavedContext>(StringComparer.Ordinal));
        try
        {
            return JsonSerializer.Deserialize(TextFile.Read(path), ContextsJson.Default.SavedContexts)
                ?? throw new JsonException("it is empty");
        }
        catch (Exception e) when (e is JsonException or IOException or UnauthorizedAccessException)
        {
            throw CommandException.UsageError(
                $"the contexts in {path} cannot be read: {JsonErrorFormatter.Describe(e)}", "fix or remove the file");
        }
    }

    public void Save(IReadOnlyDictionary<string, string> environment)
    {
        string path = GetFilePath(environment);
        Directory.CreateDirectory(Path.GetDirectoryName(path)!);
        using AtomicFileWriter file = AtomicFileWriter.Create(path);
        file.Stream.Write(JsonSerializer.SerializeToUtf8Bytes(this, ContextsJson.Default.SavedContexts));
        file.Commit();
    }

    /// <summary>
    /// Returns the saved contexts, plus a context for each site of <c>regatta dev</c>. If two have the same name, the saved one is used.
    /// </summary>
    public IEnumerable<KeyValuePair<string, SavedContext>> WithDevSites(IReadOnlyDictionary<string, string> environment) =>
        All.UnionBy(DevManifest.Load(DevManifest.GetDefaultDirectory(environment))?.Contexts ?? [], static context => context.Key);

    /// <param name="name">The context's name, or empty for the current context, if any.</param>
    /// <exception cref="CommandException">No context has that name.</exception>
    public SavedContext Find(string name, IReadOnlyDictionary<string, string> environment)
    {
        string contextName = name.Length > 0 ? name : Current;
        if (contextName.Length == 0)
            return new SavedContext();
        if (All.TryGetValue(contextName, out SavedContext? saved))
            return saved;
        Dictionary<string, SavedContext> contexts = new(WithDevSites(environment));
        string? suffixMatch = contexts.Keys.FirstOrDefault(candidate => candidate.EndsWith("-" + contextName, StringComparison.Ordinal));
        return contexts.GetValueOrDefault(contextName)
            ?? throw CommandException.UsageError(
                $"there is no context {contextName}{TypoSuggestions.DidYouMean(suffixMatch ?? contextName, contexts.Keys)}",
                "run `regatta context list` to see your contexts");
    }

    /// <summary>Need not exist.</summary>
    public static string GetConfigDirectory(IReadOnlyDictionary<string, string> environment)
    {
        string? directory = environment.GetValueOrDefault("XDG_CONFIG_HOME");
        // The XDG specification requires that relative paths are ignored.
        if (string.IsNullOrEmpty(directory) || !Path.IsPathFullyQualified(directory))
        {
            directory = Path.Combine(
                environment.GetValueOrDefault("HOME") is { Length: > 0 } home
                    ? home
                    : Environment.GetFolderPath(Environment.SpecialFolder.UserProfile),
                ".config");
        }

        return Path.Combine(directory, "regatta");
    }

    private static string GetFilePath(IReadOnlyDictionary<string, string> environment) =>
        Path.Combine(GetConfigDirectory(environment), "contexts.json");
}

[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.KebabCaseLower,
    DefaultIgnoreCondition = JsonIgnoreCondition.WhenWritingNull, WriteIndented = true)]
[JsonSerializable(typeof(SavedContexts))]
[JsonSerializable(typeof(DevManifest))]
internal sealed partial class ContextsJson : JsonSerializerContext;
