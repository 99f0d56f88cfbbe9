using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Cli.Running;
using Regatta.Protocol;
using Regatta.Storage.Files;

namespace Regatta.Cli.Files;

/// <summary>
/// The state that <c>regatta sync</c> saves in order to resume after a restart. A separate state file is saved for each version of the
/// synced files, so that switching versions changes the files and the state atomically.
/// </summary>
/// <param name="Session">The session token, which keeps a lagging site from serving an older revision.</param>
/// <param name="ExecPending">True if the --exec command has not yet succeeded for this version of the files.</param>
/// <param name="AwaitsFirstExec">
/// True if a run without --exec has fetched the files, and no such command has succeeded since. The application may not have started.
/// </param>
internal sealed record SyncState(
    string Table, string Prefix, ulong Revision, string Session, bool ExecPending, bool AwaitsFirstExec = false)
{
    /// <exception cref="CommandException">The file is missing or damaged.</exception>
    public static SyncState Load(string path, string syncedDirectory)
    {
        try
        {
            SyncState state = JsonSerializer.Deserialize(File.ReadAllBytes(path), SyncStateJson.Default.SyncState)
                ?? throw new JsonException("it is empty");
            _ = Client.Session.Resume(state.Session);
            return state;
        }
        catch (Exception e) when (e is JsonException or FormatException or FileNotFoundException or DirectoryNotFoundException)
        {
            throw new CommandException(
                ExitCode.Failed, $"cannot read the sync state file {path}: {JsonErrorFormatter.Describe(e)}",
                $"delete the directory {syncedDirectory}, and run `regatta sync` again to recreate it");
        }
    }

    public void Save(string path) => DurableFile.Replace(path, JsonSerializer.SerializeToUtf8Bytes(this, SyncStateJson.Default.SyncState));
}

[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.KebabCaseLower, WriteIndented = true,
    RespectNullableAnnotations = true, RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(SyncState))]
internal sealed partial class SyncStateJson : JsonSerializerContext;
