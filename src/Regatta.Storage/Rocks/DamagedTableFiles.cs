using Regatta.Platform;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Finds the damaged SST files of a RocksDB directory, for error messages: if a file's properties are damaged, RocksDB blames the MANIFEST
/// instead. Runs RocksDB's repair on hard links to the files and reports those that it moves to <c>lost/</c>.
/// </summary>
internal static class DamagedTableFiles
{
    // Suffix of the temporary directory of hard links. It ends in ".creating", so the next start deletes it after a crash.
    private const string Links = ".links.creating";

    /// <summary>Names of the files that cannot be read. Reads them all; changes nothing in <paramref name="directory"/>.</summary>
    public static string[] Find(string directory)
    {
        string links = directory + Links;
        string lost = Path.Combine(links, "lost");
        nint options = rocksdb_options_create();
        try
        {
            Directory.CreateDirectory(links);
            foreach (string file in Directory.EnumerateFiles(directory, "*.sst"))
                FileSystem.HardLink(file, Path.Combine(links, Path.GetFileName(file)));
            rocksdb_repair_db(options, links, out nint error);
            if (error != 0) RocksError.Text(error);
            return Directory.Exists(lost)
                ? [.. Directory.EnumerateFiles(lost, "*.sst").Select(Path.GetFileName).Order(StringComparer.Ordinal)!]
                : [];
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // Ignore the failure: this search only adds detail to another error's message.
            return [];
        }
        finally
        {
            rocksdb_options_destroy(options);
            if (Directory.Exists(links)) Directory.Delete(links, recursive: true);
        }
    }
}
