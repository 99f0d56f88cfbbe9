using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>The error of this thread's last system call.</summary>
internal static class SystemError
{
    internal static int Code => Marshal.GetLastPInvokeError();

    /// <summary>
    /// Creates an exception for the last failed system call. Its <see cref="Exception.HResult"/> is the errno, as in .NET's own exceptions
    /// on Unix.
    /// </summary>
    internal static IOException CreateException(string call, string subject)
    {
        int code = Code;
        return new IOException($"{call} of {subject} failed: {Marshal.GetPInvokeErrorMessage(code)} (errno {code}).", code);
    }
}
