using System.Text.Json;
using Regatta.Cli.Bulk;
using Regatta.Cli.Running;
using Regatta.Protocol;

namespace Regatta.Cli.Settings;

/// <summary>
/// A file in the data directory of <c>regatta dev</c> that tells other commands how to connect to its sites. The file is kept after the
/// process exits, because the user's current CLI context might still refer to one of those sites.
/// </summary>
/// <param name="ControlPort">Where the process listens for <c>regatta dev set</c>.</param>
/// <param name="RunId">Identifies this run, because another process might later listen on the same port.</param>
/// <param name="Contexts">The connection options of each site, by context name.</param>
/// <param name="Nodes">The default of --nodes for the next run.</param>
/// <param name="Sites">The default of --sites for the next run.</param>
internal sealed record DevManifest(int ControlPort, Guid RunId, Dictionary<string, SavedContext> Contexts, int? Nodes, string? Sites)
{
    public const string DirectoryEnvVar = "REGATTA_DEV_DIR";

    private const string FileName = "dev.json";

    public static string? GetDefaultDirectory(IReadOnlyDictionary<string, string> environment)
    {
        if (environment.GetValueOrDefault(DirectoryEnvVar) is { Length: > 0 } directory)
            return directory;
        // The XDG specification requires that relative paths are ignored.
        if (environment.GetValueOrDefault("XDG_STATE_HOME") is { } state && Path.IsPathFullyQualified(state))
            return Path.Combine(state, "regatta", "dev");
        string home = environment.GetValueOrDefault("HOME") is { Length: > 0 } homeVariable
            ? homeVariable
            : Environment.GetFolderPath(Environment.SpecialFolder.UserProfile);
        return home.Length > 0 ? Path.Combine(home, ".local", "state", "regatta", "dev") : null;
    }

    /// <returns>Null if <c>regatta dev</c> has never run in the directory.</returns>
    /// <exception cref="CommandException">The file is damaged.</exception>
    public static DevManifest? Load(string? directory)
    {
        string? path = directory is null ? null : Path.Combine(directory, FileName);
        try
        {
            return File.Exists(path) ? JsonSerializer.Deserialize(File.ReadAllBytes(path), ContextsJson.Default.DevManifest) : null;
        }
        catch (JsonException e)
        {
            throw CommandException.UsageError(
                $"cannot read {path}: {JsonErrorFormatter.Describe(e)}",
                "delete this file, then run `regatta dev` with the same --sites and --nodes as before");
        }
    }

    public void Save(string directory)
    {
        using AtomicFileWriter file = AtomicFileWriter.Create(Path.Combine(directory, FileName));
        JsonSerializer.Serialize(file.Stream, this, ContextsJson.Default.DevManifest);
        file.Commit();
    }
}
