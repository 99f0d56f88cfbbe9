using System.Globalization;
using System.Text;

namespace Regatta.Storage.Files;

/// <summary>
/// Reads and writes the file <c>PURGED</c>, which records completed purges. A purge physically erases old data from a database's files.
/// </summary>
/// <remarks>
/// For a table, the file holds the last purged revision. For the Raft log, it holds the ids of the purged Raft groups, one per line.
/// Checkpoints do not include the file. If it is lost or damaged, the purge runs again.
/// </remarks>
public static class CompletedPurgesFile
{
    private const string Name = "PURGED";

    public static IEnumerable<long> Read(string directory) =>
        Encoding.ASCII.GetString(ChecksummedFile.TryRead(Path.Combine(directory, Name)) ?? [])
            .Split('\n', StringSplitOptions.RemoveEmptyEntries).Select(static line => long.Parse(line, CultureInfo.InvariantCulture));

    /// <summary>
    /// Writes the file durably. Syncs the directory first, so that files deleted by the purge cannot reappear after a crash.
    /// </summary>
    public static void Write(string directory, IEnumerable<long> numbers)
    {
        DurableFile.SyncDirectory(directory);
        ChecksummedFile.Write(Path.Combine(directory, Name), Encoding.ASCII.GetBytes(string.Join('\n', numbers)));
    }
}
