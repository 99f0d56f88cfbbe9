using Regatta.Storage;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;

namespace Regatta.Backups;

/// <summary>Remembers its results, so use it for one operation only. Not thread-safe.</summary>
internal sealed class BackupVerifier(IBackupStorage storage)
{
    private readonly Dictionary<string, string?> _damageByFile = [];
    private readonly Dictionary<BackedUpTable, string?> _damageByTable = [];

    /// <summary>Checks a table's files against their hashes. Then opens a temporary copy of the table, and checks every block.</summary>
    /// <param name="onFile">Called with the size of each file that has been read.</param>
    /// <returns>One message for each problem.</returns>
    /// <exception cref="IOException">The check could not run.</exception>
    public async Task<List<string>> VerifyAsync(BackedUpTable table, Action<long> onFile, CancellationToken token)
    {
        List<string> problems = [];
        if (FreeSpace.Measure(Path.GetTempPath())?.Available < table.Bytes)
        {
            throw new IOException(
                $"table {table.Name} cannot be checked: its copy needs {table.Bytes >> 20} MiB in {Path.GetTempPath()}; "
                + "free some space there, or set TMPDIR to another directory");
        }
        // Only this user can read the directory, which gets the plaintext of encrypted backups.
        DirectoryInfo tempDirectory = Directory.CreateTempSubdirectory("regatta-verify-");
        try
        {
            foreach (BackedUpFile file in table.Files)
            {
                try
                {
                    await DownloadAsync(table, file, tempDirectory.FullName, token);
                }
                catch (BackupException e)
                {
                    problems.Add(e.Message);
                }

                onFile(file.Bytes);
            }

            if (problems.Count == 0)
                TableFileVerifier.Verify(tempDirectory.FullName);
        }
        catch (StorageCorruptionException e)
        {
            string damage = e.Message
                .Replace(tempDirectory.FullName + ": ", "", StringComparison.Ordinal)
                .Replace(tempDirectory.FullName, table.Name, StringComparison.Ordinal);
            problems.Add($"table {table.Name} was already damaged when it was backed up: {damage}");
        }
        catch (StorageException e)
        {
            throw new IOException($"table {table.Name} cannot be checked: {e.Message}", e);
        }
        finally
        {
            tempDirectory.Delete(recursive: true);
        }

        return problems;
    }

    /// <summary>Returns damage that makes a table's copy unfit to replace an older one, or null if there is none.</summary>
    /// <exception cref="IOException">The check could not run.</exception>
    public async Task<string?> FindDamageBlockingReplacementAsync(BackedUpTable table, BackedUpTable older, CancellationToken token)
    {
        if (!table.IsChecked)
        {
            if (_damageByTable.TryGetValue(table, out string? cached))
                return cached;
            return _damageByTable[table] = (await VerifyAsync(table, static _ => { }, token)).FirstOrDefault();
        }

        // Shared files need no check: if one is damaged, the older copy is no better.
        foreach (BackedUpFile file in table.Files.Except(older.Files))
        {
            if (await FindDamageAsync(table, file, token) is { } problem)
                return problem;
        }

        return null;
    }

    public async Task<string?> FindDamageAsync(BackedUpTable table, BackedUpFile file, CancellationToken token)
    {
        if (_damageByFile.TryGetValue(file.Stored, out string? problem))
            return problem;
        try
        {
            await using Stream content = await VerifiedFileReader.OpenAsync(storage, table, file, token);
        }
        catch (Exception e) when (e is BackupException or IOException)
        {
            problem = e.Message;
        }

        return _damageByFile[file.Stored] = problem;
    }

    private async Task DownloadAsync(BackedUpTable table, BackedUpFile file, string directory, CancellationToken token)
    {
        // A forged manifest must not make us write outside the directory.
        if (Path.GetFileName(file.Name) != file.Name)
            throw new BackupException($"table {table.Name}: '{file.Name}' is not a plain file name");
        await using Stream content = await VerifiedFileReader.OpenAsync(storage, table, file, token);
        await using FileStream target = new(Path.Join(directory, file.Name), FileMode.CreateNew);
        content.Position = 0;
        await content.CopyToAsync(target, token);
    }
}
