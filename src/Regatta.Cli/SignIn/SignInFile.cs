using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Cli.SignIn;

/// <summary>Stores the user's sign-ins in sign-ins.json, which only the user can read. Safe for concurrent commands.</summary>
internal sealed class SignInFile(CommandContext context)
{
    private static readonly TimeSpan LockRetryDelay = TimeSpan.FromMilliseconds(50);
    private static readonly TimeSpan LockTimeout = TimeSpan.FromSeconds(30);

    private readonly string _path = Path.Combine(SavedContexts.GetConfigDirectory(context.Environment), "sign-ins.json");

    public bool Exists => File.Exists(_path);

    /// <exception cref="IOException">The file is damaged, or cannot be read.</exception>
    public List<SavedSignIn> Read()
    {
        try
        {
            List<SavedSignIn>? signIns = Exists
                ? JsonSerializer.Deserialize(File.ReadAllBytes(_path), SignInJson.Default.ListSavedSignIn)
                : [];
            if (signIns is null || signIns.Exists(static signIn => signIn is null))
                throw new JsonException();
            return signIns;
        }
        catch (JsonException e)
        {
            throw new IOException($"{_path} is damaged; delete it, and run `regatta login` again", e);
        }
    }

    /// <summary>
    /// Locks the file against changes by other commands. Also hold the lock while renewing a token: an issuer that sees a refresh token
    /// twice assumes that it was stolen, and ends the sign-in.
    /// </summary>
    public async Task<IDisposable> LockAsync(CancellationToken cancellationToken)
    {
        Directory.CreateDirectory(Path.GetDirectoryName(_path)!);
        for (long startedAt = context.Clock.GetTimestamp(); context.Clock.GetElapsedTime(startedAt) < LockTimeout;)
        {
            if (LockFile.TryAcquire(_path + ".lock") is { } fileLock)
                return fileLock;
            await Task.Delay(LockRetryDelay, context.Clock, cancellationToken);
        }

        throw new IOException($"process {LockFile.ReadOwnerPid(_path + ".lock")} has locked {_path}; resume or end it");
    }

    /// <summary>Replaces the file atomically. The caller holds the lock.</summary>
    public void Write(List<SavedSignIn> signIns)
    {
        using FileReplacement replacement = new(_path, FileModes.OpenPrivate(_path + ".tmp", FileMode.Create, FileShare.None));
        replacement.Stream.Write(JsonSerializer.SerializeToUtf8Bytes(signIns, SignInJson.Default.ListSavedSignIn));
        replacement.Commit();
    }
}

[JsonSourceGenerationOptions(
    PropertyNamingPolicy = JsonKnownNamingPolicy.KebabCaseLower, WriteIndented = true, RespectNullableAnnotations = true,
    RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(List<SavedSignIn>))]
internal sealed partial class SignInJson : JsonSerializerContext;
