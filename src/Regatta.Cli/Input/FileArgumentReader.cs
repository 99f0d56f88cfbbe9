using Regatta.Cli.Running;

namespace Regatta.Cli.Input;

/// <summary>
/// Opens files named on the command line, and reports failures clearly. The runtime's own errors are misleading: it reports "access denied"
/// for a directory, and treats an empty path as a programming error.
/// </summary>
internal static class FileArgumentReader
{
    /// <exception cref="CommandException">The file cannot be read; the message names it and the reason.</exception>
    public static FileStream OpenRead(string path)
    {
        try
        {
            return File.OpenRead(path);
        }
        catch (Exception e) when (IsFileError(path, e))
        {
            throw new CommandException(ExitCode.Failed, $"{FormatPath(path)} cannot be read: {DescribeError(path, e)}");
        }
    }

    /// <exception cref="CommandException">The file cannot be read.</exception>
    public static string ReadText(string path)
    {
        using StreamReader reader = new(OpenRead(path));
        return reader.ReadToEnd();
    }

    /// <summary>Whether the exception is an expected file error; anything else is a bug.</summary>
    public static bool IsFileError(string path, Exception e) => path.Length == 0 || e is IOException or UnauthorizedAccessException;

    public static string FormatPath(string path) => path.Length == 0 ? "\"\"" : path;

    public static string DescribeError(string path, Exception e) => e switch
    {
        _ when path.Length == 0 => "the file name is empty",
        _ when Directory.Exists(path) => "it is a directory; specify a file",
        FileNotFoundException => "it does not exist",
        DirectoryNotFoundException => "its directory does not exist",
        UnauthorizedAccessException => "permission denied",
        _ => e.Message,
    };
}
